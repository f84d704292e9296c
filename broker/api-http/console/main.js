// Who looks, and at which page. In reading order: this file, api.js, parts.js, pages.js, records.js, decode.js.

import { change, get, session, showTrouble } from "./api.js";
import * as pages from "./pages.js";
import { address, attempt, element, field, form, link, update } from "./parts.js";
import { audit } from "./records.js";

const PAGES = new Map([
  ["overview", ["Overview", pages.overview]],
  ["topics", ["Topics", pages.topics, pages.topic]],
  ["groups", ["Groups", pages.groups, pages.group]],
  ["schemas", ["Schemas", pages.subjects, pages.subject]],
  ["configs", ["Configs", pages.brokerConfigs]],
  ["users", ["Users", pages.users]],
  ["acls", ["ACLs", pages.acls]],
  ["audit", ["Audit", audit]],
]);

let shown = new AbortController();

function unescaped(part) {
  try {
    return decodeURIComponent(part);
  } catch {
    return part;
  }
}

function render() {
  shown.abort();
  shown = new AbortController();
  showTrouble("");
  let [section, name, part] = location.hash.split("/").slice(1).map(unescaped);
  const logsIn = session.needs_login || (section === "login" && session.can_log_in);
  if (!PAGES.has(section)) section = session.may_describe ? "overview" : "topics";
  const [label, all, one] = logsIn ? ["Log in", login] : PAGES.get(section);
  const [title, page] = name && one ? [name, one] : [label, all];
  const links = [...PAGES].map(([key, [text]]) =>
    element("a", { href: address(key), "aria-current": key === section && "page" }, text),
  );
  update(document.querySelector("header nav"), !session.needs_login && links);
  const heading = element("h1", { tabindex: -1 }, title);
  document.getElementById("page").replaceChildren(element("div", {}, heading, page(shown.signal, name, part)));
  document.title = `${title} · Raftline`;
  heading.focus();
  // Orca passes over that focus if the link that had it has gone with its page.
  document.getElementById("spoken").textContent = `Page ${[title, part].filter(Boolean).join(", ")}`;
}

function login() {
  async function submit({ user, password, token }) {
    const basic = btoa(String.fromCharCode(...new TextEncoder().encode(`${user}:${password}`)));
    await change("PUT", "session", { headers: { authorization: token ? `Bearer ${token}` : `Basic ${basic}` } });
    await begin();
  }
  return form(
    { class: "login" },
    submit,
    field("User", element("input", { name: "user", autocomplete: "username" })),
    field("Password", element("input", { name: "password", type: "password", autocomplete: "current-password" })),
    field("Or a token", element("input", { name: "token", type: "password", autocomplete: "off" })),
    element("button", {}, "Log in"),
  );
}

function switchColours() {
  const isDark = localStorage.colours ? localStorage.colours === "dark" : matchMedia("(prefers-color-scheme: dark)").matches;
  document.documentElement.style.colorScheme = localStorage.colours = isDark ? "light" : "dark";
}

async function begin() {
  const told = await get("session");
  for (const key in session) delete session[key];
  Object.assign(session, told);
  const parts = [
    session.cluster && `${session.cluster} · broker ${session.node} · ${session.principal}`,
    session.can_log_in && link("Log in", "login"),
    session.csrf_token &&
      element("button", { onclick: () => (shown.abort(), change("DELETE", "session").finally(begin)) }, "Log out"),
    element("button", { onclick: switchColours }, "Light/dark"),
  ];
  document.getElementById("who").replaceChildren(...parts.filter(Boolean));
  render();
}

document.documentElement.style.colorScheme = localStorage.colours ?? "";
addEventListener("hashchange", () => attempt(render));
addEventListener("session-changed", () => attempt(begin));
attempt(begin);
