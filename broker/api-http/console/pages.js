// Each page gives its elements, and keeps them up to date until its signal.

import { change, session, showTrouble, watch } from "./api.js";
import { indented } from "./decode.js";
import { address, badge, bytes, choice, count, element, field, form, link, table, update, virtualList } from "./parts.js";
import { records } from "./records.js";

/** One for each second. */
const SPARKLINE_POINTS = 120;

function live(view, query, signal, render) {
  const place = element("div");
  watch(view, query, signal, (told) => update(place, render(told)));
  return place;
}

export function overview(signal) {
  const [sentence, history] = [element("p", { class: "sentence", role: "status" }, "Loading the cluster state…"), []];
  const card = (label, value, more) => element("div", { class: "card" }, label, element("b", {}, value), more);

  function throughput(label, total) {
    const rates = history.slice(1).map((now, nth) => rate(history[nth], now, total));
    const most = Math.max(0, ...rates);
    const points = rates
      .map((value, nth) => `${SPARKLINE_POINTS - rates.length + nth},${38 - (36 * value) / (most || 1)}`)
      .join(" ");
    const frame = {
      viewBox: `0 0 ${SPARKLINE_POINTS} 40`,
      preserveAspectRatio: "none",
      role: "img",
      "aria-label": `Peak: ${bytes(most)} per second`,
    };
    return card(label, `${bytes(rates.at(-1))}/s`, element("svg", frame, element("polyline", { points })));
  }

  const rest = live("overview", {}, signal, (told) => {
    history.push(new Map(told.brokers.map((broker) => [broker.node, broker.report])));
    history.splice(0, history.length - SPARKLINE_POINTS);
    sentence.className = `sentence ${told.healthy ? "good" : "bad"}`;
    update(sentence, told.sentence);
    const brokers = told.brokers.map(({ node, address, up, leads, replicas, report }) => [
      node === told.coordinator ? `${node} (controller)` : node,
      up ? badge("good", "up") : badge("bad", "down"),
      address,
      report?.version,
      count(leads),
      count(replicas),
      bytes(report?.disk_free_bytes),
      up ? stopping(report?.not_safe_to_stop) : null,
    ]);
    return [
      element(
        "ul",
        {},
        [...told.problems.slice(2), ...told.warnings].map((line) => element("li", {}, line)),
      ),
      element(
        "div",
        { class: "cards" },
        throughput("Produced", "received_bytes"),
        throughput("Consumed", "sent_bytes"),
        card("Topics", count(told.topics)),
        card("Partitions", count(told.partitions)),
      ),
      element("h2", {}, "Brokers"),
      table(
        "Brokers",
        ["Broker", "State", "Address", "Version", "Leaderships", "Replicas", "Disk free", "Safe to stop (one at a time)"],
        brokers,
      ),
    ];
  });
  return [sentence, rest];
}

/** Of all brokers together, each by its own clock. */
function rate(before, now, total) {
  let sum = 0;
  for (const [node, report] of now) {
    const took = report?.uptime_ms - before.get(node)?.uptime_ms;
    if (took > 0) sum += (Math.max(0, report[total] - before.get(node)[total]) * 1000) / took;
  }
  return sum;
}

function stopping(reasons) {
  if (!reasons) return badge("quiet", "checking");
  return reasons.length
    ? [badge("warn", "not safe to stop"), element("div", { class: "quiet" }, reasons.join("; "))]
    : badge("good", "safe to stop");
}

export function topics(signal) {
  const state = (it) =>
    it.leaderless
      ? badge("bad", `${it.leaderless} without a leader`)
      : it.under_replicated
        ? badge("warn", `${it.under_replicated} under-replicated`)
        : badge("good", "in sync");
  return virtualList({
    label: "Topics",
    view: "topics",
    signal,
    filter: "Name contains",
    headings: ["Topic", "Partitions", "Replication", "State"],
    cells: (it) => [link(it.name, "topics", it.name), count(it.partitions), it.replication, state(it)],
  });
}

export function topic(signal, name, part = "partitions") {
  const parts = new Map([
    ["partitions", ["Partitions", partitions]],
    ["messages", ["Messages", records]],
    ["configs", ["Configs", topicConfigs]],
  ]);
  const tabs = [...parts].map(([key, [text]]) =>
    element("a", { href: address("topics", name, key), "aria-current": key === part && "page" }, text),
  );
  return [element("nav", { "aria-label": "Topic pages" }, tabs), parts.get(part)?.[1](signal, name)];
}

function partitions(signal, name) {
  const outcome = element("p", { role: "status" });
  async function transfer(partition) {
    outcome.textContent = "";
    showTrouble("");
    const { leader, preferred } = await (await change("PUT", "leader", { query: { name, partition } })).json();
    const hint = leader === preferred ? "" : ` Broker ${preferred} is the preferred leader, and may take over again.`;
    outcome.textContent = `Partition ${partition} was handed over to broker ${leader}.${hint}`;
  }
  function cells({ partition, leader, term, start, end, stable, replicas }, told) {
    const led = replicas.find((it) => it.node === leader)?.log;
    const onclick = () => transfer(partition);
    const handOver =
      told.may_alter && replicas.length > 1
        ? element("button", { onclick, "aria-label": `Hand over partition ${partition}` }, "Hand over")
        : null;
    return [
      partition,
      leader ?? badge("bad", "none"),
      term,
      count(led?.commit),
      replicas.map((it) => replica(it, led)),
      count(start),
      count(end),
      count(stable),
      bytes(led?.bytes),
      handOver,
    ];
  }
  const headings = [
    "Partition",
    "Leader",
    "Term",
    "Commit",
    "Replicas (last durable entry)",
    "Log start offset",
    "End offset",
    "Last stable offset",
    "Size",
    "Leadership",
  ];
  return [...virtualList({ label: "Partitions", view: "partitions", query: { name }, signal, headings, cells }), outcome];
}

function replica({ node, up, in_sync, witness, log }, led) {
  const who = `${witness ? "witness" : "broker"} ${node}`;
  if (!up || log?.closed) return badge("bad", `${who}: ${up ? `closed, ${log.closed}` : "down"}`);
  const lag = led?.commit - log?.durable;
  const facts = [log && count(log.durable), lag > 0 && `${count(lag)} behind`, !in_sync && "not in sync"].filter(Boolean);
  return badge(in_sync ? "good" : "warn", `${who}: ${facts.join(", ") || "in sync"}`);
}

function configs(rows) {
  const cells = (it) => [element("b", {}, it.name), it.value, it.source ?? "not set", it.documentation];
  return table("Configs", ["Name", "Value", "Source", "Description"], rows.map(cells));
}

function topicConfigs(signal, name) {
  const submit = ({ config, value, reset }) =>
    change("PUT", "topic-configs", { query: { name }, body: { [config]: reset ? null : value } });
  const editor = (rows) =>
    form(
      {},
      submit,
      field(
        "Config",
        choice(
          "config",
          rows.map((it) => it.name),
        ),
      ),
      field("Value", element("input", { name: "value" })),
      element("button", {}, "Set"),
      element("button", { name: "reset", value: "yes" }, "Reset to default"),
    );
  return live("topic-configs", { name }, signal, (told) => [told.may_alter && editor(told.rows), configs(told.rows)]);
}

export function brokerConfigs(signal) {
  return [
    element("p", {}, `Startup settings of broker ${session.node}. Topic configs are on each topic's page.`),
    live("broker-configs", {}, signal, (told) => configs(told.rows)),
  ];
}

export function groups(signal) {
  const remark = element("p");
  const list = virtualList({
    label: "Groups",
    view: "groups",
    signal,
    filter: "Name contains",
    headings: ["Group", "State", "Protocol", "Members", "Lag", "Coordinator"],
    cells: (it) => [link(it.name, "groups", it.name), it.state, it.type, it.members, count(it.lag), it.coordinator],
    also: (told) =>
      update(
        remark,
        !told.is_whole && "Groups without an available coordinator are not listed. ",
        !told.has_lags && "To see lag, narrow the filter or open a group.",
      ),
  });
  return [list, remark];
}

export function group(signal, name) {
  const head = element("div");
  const members = (all) =>
    table(
      "Members",
      ["Member", "Client", "Host", "Partitions"],
      all.map((it) => [it.id, it.client, it.host, it.partitions]),
    );
  const list = virtualList({
    label: "Partitions",
    view: "group",
    query: { name },
    signal,
    headings: ["Topic", "Partition", "Committed offset", "End offset", "Lag", "Member"],
    cells: (it) => [
      link(it.topic, "topics", it.topic),
      it.partition,
      count(it.committed),
      count(it.end),
      count(it.lag),
      it.member,
    ],
    also: (told) =>
      update(
        head,
        element("p", {}, `${told.state}. Members: ${told.members.length}. Lag in records: ${count(told.lag)}.`),
        told.members.length > 0 && members(told.members),
      ),
  });
  return [head, list];
}

export function subjects(signal) {
  return virtualList({
    label: "Subjects",
    view: "subjects",
    signal,
    filter: "Name contains",
    headings: ["Subject", "Type", "Latest version", "Schema id"],
    cells: (it) => [link(it.name, "schemas", it.name), it.language, it.version, it.id],
  });
}

export function subject(signal, name, number) {
  return live("subject", { name, number }, signal, (told) => [
    element(
      "nav",
      { "aria-label": "Versions" },
      told.versions.map((it) =>
        element("a", { href: address("schemas", name, it), "aria-current": it === told.version && "page" }, `Version ${it}`),
      ),
    ),
    element("p", {}, `${told.language}, id ${told.id}. `, told.compatibility && `Compatibility: ${told.compatibility}.`),
    element("pre", { class: "card" }, indented(told.text)),
  ]);
}

export function users(signal) {
  return virtualList({
    label: "Users",
    view: "users",
    signal,
    filter: "Name contains",
    headings: ["User", "Mechanisms"],
    cells: (it) => [it.name, it.mechanisms.join(", ")],
  });
}

export function acls(signal) {
  const remark = element("p", { class: "warn" });
  const list = virtualList({
    label: "ACLs",
    view: "acls",
    signal,
    filter: "Principal or resource contains",
    headings: ["Principal", "Permission", "Operation", "Resource", "Name", "Pattern", "Hosts"],
    cells: (it) => [it.principal, it.permission, it.operation, it.resource, it.name, it.pattern, it.hosts],
    also: (told) => update(remark, !told.enforced && "ACLs are not enforced until the brokers run with --acls enforce."),
  });
  return [remark, list];
}
