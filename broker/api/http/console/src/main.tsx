// The console's frame: navigation, login and notices. Each module in pages/ renders one section.

import { render } from "preact";
import { useEffect, useErrorBoundary, useLayoutEffect, useState } from "preact/hooks";
import { loadSession, messageOf, send, session } from "./api";
import { fromText, toBase64 } from "./bytes";
import { Finder } from "./components/finder";
import { Form, type Values } from "./components/forms";
import { Navigation, SectionTabs } from "./components/navigation";
import { BelowHeading, Heading, href, Input, type Parent, Problem, withCode } from "./components/parts";
import { Broker } from "./pages/brokers";
import { SECTIONS } from "./sections";

function Console() {
  const [hash, setHash] = useState(location.hash);
  // `loads` counts the session's loads. Each one renders the page anew, with that session's permissions.
  const [{ loads, error }, setLoaded] = useState<{ loads: number; error?: string }>({ loads: 0 });
  const [isMenuOpen, setMenuOpen] = useState(false);
  const reload = () =>
    loadSession().then(
      () => setLoaded((old) => ({ loads: old.loads + 1 })),
      (failure) => setLoaded((old) => ({ ...old, error: messageOf(failure) })),
    );
  useLayoutEffect(() => {
    addEventListener("hashchange", () => setHash(location.hash));
    addEventListener("session-changed", () => void reload());
    void reload();
  }, []);

  const [asked = "", name, tab] = hash.replace(/\?.*/, "").split("/").slice(1).map(unescaped);
  const logsIn = session.needs_login || (asked === "login" && session.can_log_in);
  const key = SECTIONS.has(asked) ? asked : session.may_describe ? "overview" : "topics";
  const { label, All, One } = SECTIONS.get(key)!;
  const title = logsIn ? "Log in" : (One && name && (One === Broker ? `Broker ${name}` : name)) || label;
  useLayoutEffect(() => {
    document.title = `${title} · Raftline`;
    document.querySelector("h1")?.focus();
    setMenuOpen(false);
  }, [title, key, loads]);

  const hasPages = loads > 0 && !session.needs_login;
  const logOut = () => void send("DELETE", "session").then(reload, reload);
  return (
    <>
      <header class={isMenuOpen ? "open" : undefined}>
        <div class="brand">
          <img src="/console/icon.svg" alt="" width="24" height="24" />
          <strong>Raftline</strong>
          <button aria-expanded={isMenuOpen} onClick={() => setMenuOpen(!isMenuOpen)}>
            Menu
          </button>
        </div>
        {hasPages && <Finder />}
        <nav aria-label="Pages">{hasPages && <Navigation current={key} />}</nav>
        <div id="who">
          {session.cluster && (
            <p>
              {session.cluster} · broker {session.node}
              <br />
              {session.principal}
            </p>
          )}
          <div class="actions">
            {session.can_log_in && <a href={href("login")}>Log in</a>}
            {session.csrf_token && <button onClick={logOut}>Log out</button>}
            <button onClick={switchTheme}>Light/dark</button>
          </div>
          <a href="/console/licenses.txt">Licences</a>
        </div>
        {/* Orca ignores the heading's focus if the link that had the focus disappeared with its page. */}
        <p class="spoken" aria-live="polite">
          {loads > 0 && `Page ${[title, tab].filter(Boolean).join(", ")}`}
        </p>
      </header>
      <main>
        <Problem text={error} />
        {loads > 0 && (
          <Boundary key={`${loads}/${key}/${name}`}>
            {logsIn ? (
              <Login onDone={reload} />
            ) : name && One ? (
              <One name={name} tab={tab} />
            ) : (
              <BelowHeading.Provider value={<SectionTabs current={key} />}>
                <All />
              </BelowHeading.Provider>
            )}
          </Boundary>
        )}
        <Notice />
      </main>
    </>
  );
}

/** Confines a rendering error to one page, so that the navigation keeps working. */
function Boundary({ children }: Parent) {
  const error: unknown = useErrorBoundary((failure) => console.error(failure))[0];
  return error ? <Problem text={`This page cannot be shown: ${messageOf(error)}`} /> : <>{children}</>;
}

function Login({ onDone }: { onDone: () => Promise<void> }) {
  async function submit(values: Values) {
    const basic = toBase64(fromText(`${values("user")}:${values("password")}`));
    await send("PUT", "session", {}, undefined, {
      authorization: values("token") ? `Bearer ${values("token")}` : `Basic ${basic}`,
    });
    await onDone();
  }
  return (
    <div class="card login">
      <Heading title="Log in" />
      <Form submit={submit} buttons={<button class="primary">Log in</button>}>
        <Input label="User" name="user" autocomplete="username" />
        <Input label="Password" name="password" type="password" autocomplete="current-password" />
        <Input label="Or a token" name="token" type="password" />
      </Form>
    </div>
  );
}

function Notice() {
  const [notice, setNotice] = useState<{ text: string }>();
  useEffect(() => addEventListener("notice", (event) => setNotice({ text: (event as CustomEvent<string>).detail })), []);
  useEffect(() => {
    const timer = setTimeout(() => setNotice(undefined), 8000);
    return () => clearTimeout(timer);
  }, [notice]);
  return (
    <div id="notice" role="status">
      {notice && <p>{withCode(notice.text)}</p>}
    </div>
  );
}

function unescaped(part: string): string {
  try {
    return decodeURIComponent(part);
  } catch {
    return part;
  }
}

function switchTheme() {
  const { style } = document.documentElement;
  const isDark = style.colorScheme ? style.colorScheme === "dark" : matchMedia("(prefers-color-scheme: dark)").matches;
  localStorage.setItem("colours", (style.colorScheme = isDark ? "light" : "dark"));
  dispatchEvent(new Event("theme-changed"));
}

document.documentElement.style.colorScheme = localStorage.getItem("colours") ?? "";
render(<Console />, document.body);
