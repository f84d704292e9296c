// ESLint's recommended rules, for the console's build scripts and for the Node programs of the tests.
const globals = require("globals");

module.exports = [
  require("@eslint/js").configs.recommended,
  { files: ["broker/**"], languageOptions: { globals: globals.nodeBuiltin } },
  { files: ["tests/**"], languageOptions: { sourceType: "commonjs", globals: globals.node } },
];
