extension StatusPage {
  static let script = #"""
    const POLL_MS = 1000, TIMEOUT_MS = 4000, CHART_SAMPLES = 120, MAX_CONNECTIONS = 50, MAX_ROWS = 200;
    // Any other array in the status is a table that some feature reports.
    const BUILT_IN = ["members", "keyspaces", "sessions", "alarms"];
    const main = document.querySelector("main");

    // Strings become text nodes. Nothing from the server is ever parsed as HTML.
    function element(selector, ...children) {
      const [tag, ...classes] = selector.split(".");
      const node = document.createElement(tag);
      node.className = classes.join(" ");
      node.append(...children.flat());
      return node;
    }

    function shape(tag, attributes, ...children) {
      const node = document.createElementNS("http://www.w3.org/2000/svg", tag);
      for (const [name, value] of Object.entries(attributes)) node.setAttribute(name, value);
      node.append(...children);
      return node;
    }

    // Changes only the nodes that differ, so that selections and scroll positions survive an update.
    function patch(parent, children) {
      children.forEach((child, index) => {
        const old = parent.childNodes[index];
        if (!old) parent.append(child);
        else if (old.cloneNode().isEqualNode(child.cloneNode())) patch(old, [...child.childNodes]);
        else old.replaceWith(child);
      });
      while (parent.childNodes.length > children.length) parent.lastChild.remove();
    }

    // Formats

    const count = value => value.toLocaleString("en-US", { maximumFractionDigits: value < 100 ? 1 : 0 });
    const capitalized = text => text.charAt(0).toUpperCase() + text.slice(1);
    const heading = name => capitalized(name.replace(/_seconds$/, "").replaceAll("_", " "));

    function bytes(value, base = 1000, units = ["B", "kB", "MB", "GB", "TB"]) {
      let step = 0;
      for (; value >= base && step < units.length - 1; step++) value /= base;
      return `${count(value)} ${units[step]}`;
    }

    function duration(seconds) {
      const units = [[86400, "d"], [3600, "h"], [60, "min"], [1, "s"], [1e-3, "ms"], [1e-6, "µs"]];
      const [size, unit] = units.find(([size]) => seconds >= size) ?? [1, "s"];
      return `${count(seconds / size)} ${unit}`;
    }

    // Building blocks

    const badge = (health, text) => element(`span.badge.${health}`, text);
    const known = (value, format) => value == null ? element("span.muted", "unknown") : format(value);
    const note = text => element("p.row.muted", text);
    const withCommands = text => text.split("`").map((part, index) => index % 2 ? element("code", part) : part);
    const overflow = (items, limit) => items.length > limit ? note(`${items.length - limit} more in the JSON.`) : [];

    function section(id, title, aside, ...content) {
      return Object.assign(element("section", element("h2", title, element("small", aside)), ...content), { id });
    }

    function table(headings, rows) {
      // A narrow screen hides the headings, and shows each cell's label beside its value.
      const labelled = (cell, column) => {
        const node = element("td", cell);
        node.dataset.label = headings[column];
        return node;
      };
      const head = element("tr.headings", headings.map(each => element("th", each)));
      const body = rows.slice(0, MAX_ROWS).map(cells => element("tr", cells.map(labelled)));
      return element("div.scroll", element("table", head, body), overflow(rows, MAX_ROWS));
    }

    // Each update carries over only the series that it uses, which forgets ended sessions.
    let earlier = new Map(), current = new Map();

    // The rise of a counter per second; null at first and after a restart of the server.
    function rate(key, total) {
      const last = earlier.get(key), time = performance.now() / 1000;
      current.set(key, { total, time });
      return last && total >= last.total ? (total - last.total) / (time - last.time) : null;
    }

    function chart(owner, title, value, format) {
      const key = `${owner}/${title}`;
      const values = value == null ? [] : [...earlier.get(key) ?? [], value].slice(-CHART_SAMPLES);
      current.set(key, values);
      const low = Math.min(0, ...values), range = Math.max(0, ...values) - low || 1;
      const x = index => 100 - (values.length - 1 - index) * 100 / Math.max(values.length - 1, 15);
      const points = values.map((each, index) => `${x(index)},${35 - (each - low) / range * 30}`).join(" ");
      return element("figure",
        element("figcaption", element("small", title), element("b", known(value, format))),
        shape("svg", { viewBox: "0 0 100 36", preserveAspectRatio: "none", role: "img" },
          shape("title", {}, `${title}, last ${values.length} s`),
          shape("polygon", { points: `${x(0)},36 ${points} 100,36` }), shape("polyline", { points })));
    }

    // Sections

    function overview({ counters }) {
      const rising = (title, name, format) => chart("server", title, rate(name, counters[name]), each => `${format(each)}/s`);
      return Object.assign(element("div",
        rising("Operations applied", "operations_applied", count),
        rising("Received", "socket_bytes_received", bytes),
        rising("Sent", "socket_bytes_sent", bytes),
        chart("server", "Free disk space", counters.disk_free_bytes, bytes)), { id: "overview" });
    }

    function alarms(status) {
      if (!status.alarms.length) return [];
      return section("alarms", "Alarms", "", status.alarms.map(alarm => element("div.row.line",
        badge(alarm.health, alarm.health),
        element("div", element("b", capitalized(alarm.problem)), element("p", withCommands(alarm.remedy))))));
    }

    function memberState(member, status) {
      if (member.unreachable) return badge("critical", "unreachable");
      if (member.state == null) return badge("unknown", member.node_id === status.leader ? "leader" : "connected");
      const isHealthy = status.leader !== 0 && ["leader", "follower"].includes(member.state);
      const label = { full: "disk full", "needs a copy": "repairing" }[member.state] ?? member.state;
      return badge(isHealthy ? "ok" : "warning", label);
    }

    function members(status) {
      const leads = status.role === "leader";
      const rows = status.members.map(member => {
        const isSelf = member.node_id === status.node_id;
        const lag = entries => entries ? `${duration(member.lag_seconds)} · ${count(entries)} ${entries > 1 ? "entries" : "entry"}` : "none";
        const agreement = member.agreement == null || member.unreachable ? "unknown" : member.agreement === "agrees" ? "ok" : "critical";
        return [
          element("b", `Node ${member.node_id}`), member.address, member.role, memberState(member, status),
          known(leads ? member.lag : null, lag),
          isSelf ? element("span.muted", "this server") : known(member.contact_ms, each => `${duration(each / 1000)} ago`),
          badge(agreement, member.agreement ?? "unknown"),
        ];
      });
      return section("members", "Members", leads ? `commit index ${count(status.commit)}` : "only the leader knows lag",
        table(["Member", "Address", "Role", "State", "Lag", "Last contact", "Root"], rows));
    }

    function keyspaces(status) {
      const agreeing = status.members.filter(member => member.agreement === "agrees").length;
      const aside = status.members.length < 2 ? "" : !status.compared_index ? "roots not compared yet"
        : `roots confirmed equal on ${agreeing} of ${status.members.length} members at index ${count(status.compared_index)}`;
      const counted = (number, one, many) => `${count(number)} ${number === 1 ? one : many}`;
      const contents = ({ files, entries, kind }) => files != null ? counted(files, "file", "files")
        : kind === "directory" ? counted(entries, "record", "records and pieces") : counted(entries, "entry", "entries");
      const rows = [...status.keyspaces].sort((a, b) => b.bytes - a.bytes).map(keyspace => [
        element("b", keyspace.name),
        keyspace.unfinished_push ? element("span", `${keyspace.kind} `, badge("warning", "unfinished push"))
          : keyspace.kind ?? "new",
        known(keyspace.damage ? null : keyspace.entries, () => contents(keyspace)),
        known(keyspace.damage ? null : keyspace.bytes, bytes),
        keyspace.damage ? badge("critical", "damaged")
          : known(keyspace.root, root => Object.assign(element("code", root.slice(0, 16)), { title: root })),
      ]);
      const empty = status.counters.keyspaces === 0 ? "No keyspaces yet. A push or a put creates one." : "Unknown.";
      return section("keyspaces", "Keyspaces", aside,
        rows.length ? table(["Name", "Kind", "Contents", "Size", "Root"], rows) : note(empty));
    }

    function snapshots({ snapshots, counters }) {
      if (!snapshots) return section("snapshots", "Snapshots", "", note("Unknown."));
      const newest = snapshots.count === 0 ? [] : element("p",
        `Newest at index ${count(snapshots.newest)}, age `, known(counters.snapshot_age_seconds, duration));
      return section("snapshots", "Snapshots",
        badge(snapshots.breaker === "closed" ? "ok" : "warning", `breaker ${snapshots.breaker}`),
        element("div.row", element("b", `${snapshots.count} kept, ${snapshots.leases} leased`), newest,
          element("p.muted", capitalized(snapshots.waiting))));
    }

    // Names, destinations and messages come from clients.
    function rollout({ keyspace, total, counts, groups, machines, warnings }) {
      const tones = { failed: "critical", behind: "warning", silent: "unknown", current: "ok", unversioned: "ok" };
      const states = counts => Object.keys(tones).filter(state => counts[state])
        .flatMap(state => [badge(tones[state], `${count(counts[state])} ${state}`), " "]);
      const channel = each => each.channel ?? "(newest)";
      const version = number => number ? `v${number}` : "–";
      const runs = each => version(each.version) + (each.other_content ? " (other content)" : "");
      const failure = ({ stage, version, message }) => `${stage}${version ? ` of v${version}` : ""}: ${message}`;
      const remarks = each => [
        each.failure && failure(each.failure),
        each.download && `downloading ${version(each.download.version)}: ${bytes(each.download.received_bytes)} received`,
        each.retrying && "asked to try again",
        each.remaining_delay_seconds && `waits until ${new Date(Date.now() + each.remaining_delay_seconds * 1000).toLocaleString()} (--spread)`,
        each.ended && "ended cleanly", each.name_shared && "several followers share this name",
        each.certificate_expiring && `certificate expires ${new Date(each.certificate_expiry * 1000).toLocaleString()}`,
      ].filter(Boolean).join("; ");
      const unlisted = counts.failed + counts.behind + counts.silent - machines.length;
      const summary = table(["Channel", "Target", "Runs", "Machines"],
        groups.map(each => [channel(each), version(each.target), runs(each), element("span", states(each.counts))]));
      const details = !machines.length ? [] : table(["Machine", "State", "Channel", "Runs", "Last report", "Details"],
        machines.map(each => [
          element("span.prose", element("b", each.name), " ",
            element("small", [each.destination, each.identity].filter(Boolean).join(" · "))),
          badge(tones[each.state], each.state), channel(each), runs(each), `${duration(each.age_seconds)} ago`,
          remarks(each) ? element("span.prose", remarks(each)) : "–",
        ]));
      const panel = section(`rollout-${keyspace}`, `Rollout of ${keyspace}`, `${count(total)} ${total === 1 ? "machine" : "machines"}`,
        warnings.map(each => note(`${capitalized(each)}.`)), summary, details,
        unlisted > 0 ? element("p.row.muted", withCommands(`${count(unlisted)} more in \`streamdiff rollout status\`.`)) : []);
      return Object.assign(panel, { className: "rollout" });
    }

    function connection(session, status) {
      const key = `${session.number}/${session.peer}`, total = session.bytes_sent + session.bytes_received;
      const member = status.members.find(each => each.address === session.peer);
      const title = session.keyspace === "(raft)" ? `Replication${member ? ` to node ${member.node_id}` : ""}`
        : `${session.sending ? "Sending" : "Receiving"} ${session.keyspace}`;
      const loss = session.loss ? `${count(session.loss * 100)} % loss` : "";
      return element("article.row",
        element("div.line", element("b", title), element("small", session.peer),
          element("small", [bytes(total), loss, session.congestion].filter(Boolean).join(" · "))),
        element("div.charts",
          chart(key, "Throughput", rate(key, total), each => `${bytes(each)}/s`),
          chart(key, "Round trip", session.rtt_ms || null, each => duration(each / 1000)),
          chart(key, "Chunk size", session.chunk, each => bytes(each, 1024, ["B", "KiB", "MiB"])),
          chart(key, "Compression", session.level, level => session.codec === "zstd" ? `zstd ${level}` : session.codec)),
        element("p.muted", `Controller: ${session.explanation || "no decision reported"}`));
    }

    function connections(status) {
      const moved = session => session.bytes_sent + session.bytes_received;
      const largest = [...status.sessions].sort((a, b) => moved(b) - moved(a)).slice(0, MAX_CONNECTIONS);
      const rows = largest.sort((a, b) => a.number - b.number).map(session => connection(session, status));
      return section("connections", "Connections", `${status.sessions.length} open`,
        rows.length ? rows : note("No transfer is running."), overflow(status.sessions, MAX_CONNECTIONS));
    }

    function cell(name, value) {
      if (value == null) return element("span.muted", "–");
      if (name === "health") return badge(value, value);
      if (typeof value === "boolean") return value ? "yes" : "no";
      if (typeof value === "string") return value.length > 40 ? element("span.prose", value) : value;
      if (name === "loss") return `${count(value * 100)} %`;
      return name.endsWith("_bytes") ? bytes(value) : name.endsWith("_seconds") ? duration(value) : count(value);
    }

    function featureTables(status) {
      return Object.entries(status)
        .filter(([name, rows]) => Array.isArray(rows) && rows.length && !BUILT_IN.includes(name))
        .map(([name, rows]) => {
          const columns = [...new Set(rows.flatMap(Object.keys))];
          return section(name, heading(name), "",
            table(columns.map(heading), rows.map(row => columns.map(column => cell(column, row[column])))));
        });
    }

    // Polling

    function showHealth(level, sentence) {
      const banner = document.getElementById("health");
      banner.className = level;
      patch(banner, [new Text(`${capitalized(sentence)}.`)]);
      document.title = `StreamDiff: ${level}`;
    }

    // The server's own health leaves the machines out, so that they cannot fail its checks.
    function overallHealth({ level, summary }, rollouts) {
      const machines = (number, state, keyspace) => number > 0 ? `${count(number)} ${state} ${number === 1 ? "machine" : "machines"} in ${keyspace}` : [];
      const problems = [
        ...rollouts.flatMap(each => machines(each.counts.failed, "failed", each.keyspace)),
        ...rollouts.flatMap(each => machines(each.counts.silent - each.ended, "silent", each.keyspace)),
      ];
      if (!problems.length) return [level, summary];
      const text = problems.slice(0, 3).join(", ") + (problems.length > 3 ? " and more" : "");
      return level === "ok" ? ["warning", `${text}; ${summary}`] : [level, `${summary}; ${text}`];
    }

    function show(status, rollouts) {
      earlier = current;
      current = new Map();
      showHealth(...overallHealth(status.health, rollouts));
      const identity = status.node_id ? `node ${status.node_id} · ${status.role} · term ${status.term}` : status.role;
      patch(document.getElementById("identity"), [new Text(`${identity} · version ${status.version}`)]);
      const parts = [alarms, overview, members, keyspaces, snapshots, () => rollouts.map(rollout), featureTables, connections];
      patch(main, parts.flatMap(part => part(status)));
      main.className = "";
    }

    let lastAnswer = new Date();

    async function load(path) {
      const response = await fetch(path, { signal: AbortSignal.timeout(TIMEOUT_MS) });
      if (!response.ok) throw new Error(`HTTP ${response.status}`);
      return response.json();
    }

    async function poll() {
      try {
        // A proxy may pass on only the status.
        const [status, { rollouts }] = await Promise.all([load("api/status"), load("api/rollout").catch(() => ({ rollouts: [] }))]);
        show(status, rollouts);
        lastAnswer = new Date();
      } catch (error) {
        showHealth("unknown", `no status from this server since ${lastAnswer.toLocaleTimeString()} (${error.message})`);
        main.className = "stale";
        current.clear();
      }
    }

    async function run() {
      if (document.hidden) current.clear();
      else await poll();
      setTimeout(run, POLL_MS);
    }

    run();
    """#
}
