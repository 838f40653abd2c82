extension StatusPage {
  /// Draws the server's alarms, load, connections, members and keyspaces.
  static let serverScript: String = #"""
    function overview({ counters }) {
      const rising = (title, name, format) =>
        chart("server", title, rate(name, counters[name]), each => `${format(each)}/s`, "measuring");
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
      if (status.members.length < 2) return [];
      const leads = status.role === "leader";
      const rows = status.members.map(member => {
        const isSelf = member.node_id === status.node_id;
        const lag = entries => entries ? `${duration(member.lag_seconds)} · ${count(entries)} ${entries > 1 ? "entries" : "entry"}` : "none";
        const agreement = member.agreement == null || member.unreachable ? "unknown" : member.agreement === "agrees" ? "ok" : "critical";
        return [
          element("b", `Member ${member.node_id}`), member.address, member.role, memberState(member, status),
          known(leads ? member.lag : null, lag),
          isSelf ? element("span.muted", "this server") : known(member.contact_ms, each => `${duration(each / 1000)} ago`),
          badge(agreement, member.agreement ?? "unknown"),
        ];
      });
      return section("members", "Members", leads ? `commit index ${count(status.commit)}` : "only the leader knows lag",
        table("members", ["Member", "Address", "Role", "State", "Lag", "Last contact", "Root"], rows));
    }

    function keyspaces(status) {
      const agreeing = status.members.filter(member => member.agreement === "agrees").length;
      const aside = status.members.length < 2 ? "" : !status.compared_index ? "roots not compared yet"
        : `roots confirmed equal on ${agreeing} of ${status.members.length} members at index ${count(status.compared_index)}`;
      const contents = ({ files, entries, kind }) => files != null ? counted(files, "file", "files")
        : kind === "directory" ? counted(entries, "record", "records and pieces") : counted(entries, "entry", "entries");
      const rows = [...status.keyspaces].sort((a, b) => b.bytes - a.bytes).map(keyspace => [
        clipped("b", keyspace.name),
        keyspace.unfinished_push ? element("span", `${keyspace.kind} `, badge("warning", "unfinished push"))
          : keyspace.kind ?? "new",
        known(keyspace.damage ? null : keyspace.entries, () => contents(keyspace)),
        known(keyspace.damage ? null : keyspace.bytes, bytes),
        keyspace.damage ? badge("critical", "damaged")
          : known(keyspace.root, root => Object.assign(element("code", root.slice(0, 16)), { title: root })),
      ]);
      const empty = status.counters.keyspaces === 0 ? "No keyspaces yet." : "Unknown.";
      return section("keyspaces", "Keyspaces", aside,
        rows.length ? table("keyspaces", ["Name", "Kind", "Contents", "Size", "Root"], rows, 10, "keyspace") : note(empty));
    }

    function snapshots({ snapshots, counters }) {
      if (!snapshots) return section("snapshots", "Snapshots", "", note("Unknown."));
      const newest = snapshots.count === 0 ? [] : element("p",
        `Newest at index ${count(snapshots.newest)}, age `, known(counters.snapshot_age_seconds, duration));
      return section("snapshots", "Snapshots",
        badge(snapshots.breaker === "closed" ? "ok" : "warning", `breaker ${snapshots.breaker}`),
        element("div.row.line", element("b", `${snapshots.count} kept, ${snapshots.leases} leased`), newest,
          element("p.muted", capitalized(snapshots.waiting))));
    }

    function connection(session, status, { machine, author, delivered_bytes } = {}) {
      const key = `${session.number}/${session.peer}`, total = session.bytes_sent + session.bytes_received;
      const isReplication = session.keyspace === "(raft)";
      const member = status.members.find(each => each.address === session.peer);
      const name = author ?? machine ?? (member ? `Member ${member.node_id}` : session.peer);
      const action = isReplication ? "Replication" : `${session.sending ? "Downloading" : "Uploading"} ${session.keyspace}`;
      // `bytes_sent` includes what still waits in the server's queues.
      const speed = session.sending && delivered_bytes != null ? rate(`${key}/delivered`, delivered_bytes, STALL_SECONDS)
        : rate(key, total, isReplication ? RATE_SECONDS : STALL_SECONDS);
      const isPatch = session.codec === "patch";
      const facts = [
        name !== session.peer && session.peer, `${bytes(total)} ${session.sending ? "sent" : "received"}`,
        session.loss && `${count(session.loss * 100)} % loss`, session.congestion,
      ];
      return element("article.row.connection",
        element("div", clipped("b.name", name), clipped("p", action), element("small", facts.filter(Boolean).join(" · "))),
        element("div.charts",
          chart(key, "Throughput", total ? speed : 0, each => each ? `${bytes(each)}/s` : isReplication ? "idle" : "waiting", "measuring"),
          chart(key, "Round trip", session.rtt_ms || null, each => duration(each / 1000)),
          chart(key, "Chunk size", session.chunk, each => bytes(each, 1024, ["B", "KiB", "MiB"]), isPatch ? "none" : "unknown"),
          chart(key, "Compression", session.level, level => isPatch ? `patch, zstd ${level}` : session.codec === "zstd" ? `zstd ${level}` : session.codec,
            isPatch ? "patch" : "unknown"),
          session.explanation ? element("p.muted", `Controller: ${session.explanation}`) : []));
    }

    function connections(status, links) {
      const link = session => links.find(each => each.number === session.number && each.peer === session.peer);
      const rows = status.sessions.map(session => connection(session, status, link(session)));
      const [shown, button] = fold("connections", rows, 6, "connection");
      return section("connections", "Connections", `${count(rows.length)} open`,
        rows.length ? shown : note("No transfer is running."), button);
    }

    function cell(name, value) {
      if (value == null) return element("span.muted", "–");
      if (name === "health") return badge(value, value);
      if (typeof value === "boolean") return value ? "yes" : "no";
      if (typeof value === "string") return value.length > 40 ? element("span.prose", value) : value;
      if (name === "loss") return `${count(value * 100)} %`;
      return name.endsWith("_bytes") ? bytes(value) : name.endsWith("_seconds") ? duration(value) : count(value);
    }

    // Any other array in the status is a table that some feature reports.
    function featureTables(status, shownElsewhere) {
      return Object.entries(status)
        .filter(([name, rows]) => Array.isArray(rows) && rows.length && !shownElsewhere.includes(name))
        .map(([name, rows]) => {
          const columns = [...new Set(rows.flatMap(Object.keys))];
          return section(name, heading(name), "",
            table(name, columns.map(heading), rows.map(row => columns.map(column => cell(column, row[column])))));
        });
    }

    function serverPart(status, fleet) {
      const shownElsewhere = ["members", "keyspaces", "sessions", "alarms", ...fleet?.histories ? ["versions"] : []];
      // Only a server's operator needs these.
      const isOpen = unfolded.has("tables");
      const button = element("button", `${isOpen ? "Hide" : "Show"} the server's tables`);
      button.dataset.list = "tables";
      return part("server", "Server", alarms(status), overview(status), connections(status, fleet?.connections ?? []), button,
        isOpen ? [members(status), keyspaces(status), snapshots(status), featureTables(status, shownElsewhere)].flat() : []);
    }
    """#
}
