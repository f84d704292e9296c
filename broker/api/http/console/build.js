// Bundles src/ into dist/, which is committed so that cargo alone builds the broker. With --check, fails if dist/ is outdated.
import { build } from "esbuild";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import process from "node:process";

const root = import.meta.dirname;
const read = (...path) => readFileSync(join(root, ...path), "utf8");
const banner = "/*! Includes Preact and uPlot, under the MIT licence. Their notices are at /console/licenses.txt. */";

const { outputFiles } = await build({
  absWorkingDir: root,
  entryPoints: ["src/main.tsx", "src/style.css"],
  outdir: "dist",
  bundle: true,
  minify: true,
  format: "esm",
  target: ["chrome120", "firefox124", "safari17.4"],
  banner: { js: banner, css: banner },
  write: false,
});

const notices = Object.entries(JSON.parse(read("package.json")).dependencies).map(
  ([name, version]) => `${name} ${version}\n\n${read("node_modules", name, "LICENSE").trim()}\n`,
);
const licenses = ["The Raftline console includes these libraries.\n", ...notices].join("\n");

for (const { path, text } of [...outputFiles, { path: join(root, "dist/licenses.txt"), text: licenses }]) {
  if (!process.argv.includes("--check")) {
    writeFileSync(path, text);
  } else if (readFileSync(path, "utf8") !== text) {
    console.error(`${path} is outdated. Run \`npm run build\` in broker/api/http/console, and commit the result.`);
    process.exitCode = 1;
  }
}
