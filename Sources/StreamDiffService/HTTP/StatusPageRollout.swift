extension StatusPage {
  /// Draws the channels, the machines that need attention, and the versions. Names and messages come from clients.
  static let rolloutScript: String = #"""
    // The tone of each state, in the order of a bar's segments.
    const STATES = { current: "ok", unversioned: "ok", behind: "active", failed: "critical", silent: "unknown" };
    // The tone and the label of each standing in a rollout in batches, in the order of a bar's segments.
    const TURNS = {
      done: ["ok", "done"], baking: ["active", "baking"], switching: ["active", "switching"], failed: ["critical", "failed"],
      ready: ["unknown", "waiting"], preparing: ["unknown", "preparing"],
    };
    const isRunning = batches => ["advancing", "returning", "rolling_back"].includes(batches?.phase) && !batches.halted;
    // The server decides what needs a person. Each problem has its keyspace, and a channel or null.
    const problemsOf = rollouts => rollouts.flatMap(({ keyspace, verdict }) => verdict.problems.map(each => ({ keyspace, ...each })));
    const subjectOf = ({ keyspace, channel }) => channel ? `${keyspace}:${channel}` : keyspace;
    const versionName = number => number ? `v${number}` : "–";
    const machineCount = groups => sum(groups.flatMap(each => Object.values(each.counts)));
    const message = text => text ? clipped("span.message", text) : element("span.message.absent", "No message");

    // The server's own health leaves the machines out, so that they cannot fail its checks. Null without machines.
    function rolloutHealth(rollouts) {
      const [worst] = problemsOf(rollouts), others = sum(rollouts.map(each => each.verdict.problem_count)) - 1;
      if (worst) {
        return { level: "warning", summary: `${worst.summary} on ${subjectOf(worst)}${others ? `, and ${counted(others, "more problem")}` : ""}` };
      }
      const total = sum(rollouts.map(each => each.total));
      if (!total) return null;
      const inState = state => sum(rollouts.map(each => each.counts[state]));
      const are = number => number === 1 ? "is" : "are";
      const [behind, upToDate] = [inState("behind"), inState("current")];
      const running = rollouts.flatMap(each => each.batches).filter(isRunning);
      if (running.length) return { level: "active", summary: `${counted(running.length, "channel")} ${are(running.length)} switching in batches` };
      if (behind) return { level: "active", summary: `${count(behind)} of ${counted(total, "machine")} ${are(behind)} behind` };
      if (!upToDate) return null;
      const subject = upToDate < total ? `${count(upToDate)} of ${count(total)} machines`
        : `${total > 1 && rollouts.every(each => each.complete) ? "all " : ""}${counted(total, "machine")}`;
      return { level: "ok", summary: `${subject} ${are(upToDate)} up to date` };
    }

    // Channels

    // The rollouts in batches of a keyspace; a channel has at most one.
    function batchesOf(keyspace, rollouts) {
      const rollout = rollouts.find(each => each.keyspace === keyspace);
      const hasHalted = ({ channel }) => rollout.verdict.problems.some(each => each.problem === "halted" && each.channel === channel);
      return rollout?.batches.map(each => ({ ...each, hasHalted: hasHalted(each) })) ?? [];
    }

    // Each tag, and each channel that machines ask for. The name is null for the newest version.
    function channelsOf(keyspace, fleet) {
      const history = fleet.histories?.find(each => each.keyspace === keyspace);
      const rollout = fleet.rollouts.find(each => each.keyspace === keyspace), allGroups = rollout?.groups ?? [];
      const names = new Set([...history?.channels.map(each => each.name) ?? [], ...allGroups.map(each => each.channel)]);
      if (!names.size && history?.versions.length) names.add(null);
      return [...names].map(name => {
        const groups = allGroups.filter(each => each.channel === name);
        const tag = name === null ? history?.versions[0] : history?.channels.find(each => each.name === name);
        // The counts refer to the target of the groups, which may be a moment older or newer than the history.
        const number = groups.length ? groups[0].target : tag.version;
        return {
          keyspace, name, number, total: machineCount(groups), stopped: sum(groups.map(each => each.ended)),
          held: sum(groups.map(each => each.held)),
          move: tag?.version === number ? tag.move : null,
          version: history?.versions.find(each => each.version === number),
          batches: batchesOf(keyspace, fleet.rollouts).find(each => each.channel === name),
          hasProblem: rollout?.verdict.problems.some(each => each.channel === name) ?? false,
          waysOut: rollout?.channels.find(each => each.channel === name)?.ways_out ?? [],
          counts: Object.fromEntries(Object.keys(STATES).map(state => [state, sum(groups.map(each => each.counts[state]))])),
        };
      });
    }

    function batchesBadge(batches) {
      if (batches.hasHalted) return badge("critical", "halted");
      if (batches.halt) return badge("unknown", "dropped");
      return badge("active", batches.phase === "advancing" ? "candidate" : "rolling back");
    }

    function batchesDetails(batches, now) {
      const { summary, size, bake_seconds, max_failures, started, author } = batches;
      const policy = [
        `batches of ${size}`, bake_seconds && `bake of ${duration(bake_seconds)}`,
        max_failures && `tolerates ${counted(max_failures, "failure")}`,
      ];
      return element("div.batches", element("p", batchesBadge(batches), " ", element("bdi", summary)),
        element("p.muted", "Started ", ago(started, now), author ? [" by ", element("bdi", author)] : [],
          policy.filter(Boolean).map(each => ` · ${each}`)));
    }

    function release({ name, number, version, move, batches }, now) {
      if (!number) return element("div.release.absent", name === null ? "This keyspace has no versions." : "This channel has no version.");
      const event = (action, { time, author }, reason) => element("p.muted", `${action} `, ago(time, now),
        author ? [" by ", element("bdi", author)] : [], reason ? clipped("span", reason) : []);
      // A push that moves the tag records its own writer and message for the move.
      const isSeparateMove = move && (move.rollback || move.writer !== version?.writer);
      return element("div.release",
        element("p.title", element("b", versionName(number)), version ? message(version.message) : []),
        version ? event("Published", version) : [],
        isSeparateMove ? event(move.rollback || move.from > number ? `Rolled back from v${move.from}` : "Promoted", move, move.message) : [],
        batches ? batchesDetails(batches, now) : []);
    }

    // Each share has a tone, a name and a number of machines.
    function progressBar(summary, allShares) {
      const shares = allShares.filter(each => each.number);
      const label = share => `${count(share.number)} ${share.name}`;
      const segment = share => {
        const node = titled(element(`span.${share.tone}`), label(share));
        node.style.flexGrow = share.number;
        return node;
      };
      return element("div.progress", element("div.bar", shares.map(segment)),
        element("p.legend", element("b", summary),
          element("small", shares.filter(each => each.tone !== "ok").map(each => element(`span.${each.tone}`, label(each))))));
    }

    function progress({ number, total, counts, stopped, held, batches }) {
      if (!total) return element("div.progress", element("div.bar"), element("p.muted", "No machine follows this channel."));
      // The states compare machines with the channel, so their bar would shrink while a candidate advances.
      if (isRunning(batches)) {
        const turns = Object.entries(TURNS).map(([turn, [tone, name]]) => ({ tone, name, number: batches.machines[turn] }));
        const taking = sum(turns.map(each => each.number));
        const others = { tone: "unknown", name: "without a turn", number: Math.max(0, total - taking) };
        return progressBar(`${count(batches.machines.done)} of ${count(taking)} done`, [...turns, others]);
      }
      const summary = number ? `${count(counts.current)} of ${count(total)} up to date` : counted(total, "machine");
      const states = Object.entries(STATES).map(([name, tone]) => ({ tone, name, number: counts[name] - ({ silent: stopped, failed: held }[name] ?? 0) }));
      return progressBar(summary, [...states, { tone: "warning", name: "held", number: held }, { tone: "unknown", name: "stopped", number: stopped }]);
    }

    function waysOut(ways) {
      const line = ({ effect, command, advice }) => element("p", element("small", effect), command ? element("code", command) : advice);
      return ways.length ? element("div.ways", ways.map(line)) : [];
    }

    function channelList(channels, fleet) {
      const urgency = ({ counts, total, batches, hasProblem }) => {
        if (hasProblem) return counts.failed || batches?.hasHalted ? 0 : 0.5;
        if (counts.behind || isRunning(batches)) return 1;
        return total ? 2 : 3;
      };
      const byName = (a, b) => a.keyspace.localeCompare(b.keyspace, "en", { numeric: true }) || b.total - a.total;
      const limit = Math.min(Math.max(channels.filter(each => each.total).length, 4), 8);
      // A short list keeps its order during a rollout. A long one must not fold its problems away.
      channels.sort((a, b) => (channels.length > limit ? urgency(a) - urgency(b) : 0) || byName(a, b));
      const [shown, button] = fold("channels", channels, limit, "channel");
      const warningsOf = rollouts => rollouts.flatMap(each => each.machine_warnings.map(text => note(`${each.keyspace}: ${text}.`)));
      const lastRow = keyspace => shown.findLast(each => each.keyspace === keyspace);
      const rows = shown.flatMap(each => [element("div.row.channel",
        element("div", clipped("b.name", each.keyspace), each.name === null ? element("small", "newest version") : clipped("span.tag", each.name)),
        release(each, fleet.time), progress(each), waysOut(each.waysOut)),
        ...warningsOf(fleet.rollouts.filter(({ keyspace }) => lastRow(keyspace) === each))]);
      const folded = warningsOf(fleet.rollouts.filter(({ keyspace }) => !lastRow(keyspace)));
      // The other warnings concern the members, and every keyspace repeats them.
      const general = new Set(fleet.rollouts.flatMap(each => each.warnings.filter(text => !each.machine_warnings.includes(text))));
      return Object.assign(element("section", rows, button, folded, [...general].map(each => note(`${capitalized(each)}.`))), { id: "channels" });
    }

    function mirrorList({ rollouts }) {
      const rows = rollouts.filter(each => each.verdict.mirror_lag_seconds !== null).map(({ keyspace, verdict }) => {
        const isLate = verdict.problems.some(each => each.problem === "mirror_lag");
        return element("div.row.machine", clipped("b.name", keyspace), badge(isLate ? "warning" : "ok", isLate ? "behind" : "current"),
          element("p", `${duration(verdict.mirror_lag_seconds)} behind its source`));
      });
      const [shown, button] = fold("lags", rows, 4, "mirror");
      return rows.length ? section("lags", "Mirrored here", "", shown, button) : [];
    }

    // Machines

    const TURN_REASONS = {
      preparing: "Prepares for its turn", ready: "Waits for its turn", switching: "Switches in its turn", baking: "Baking",
      done: "Has had its turn",
    };

    function reasons(machine, now) {
      const { state, failure, download, target } = machine;
      const failed = ({ stage, version, message }) => {
        // The message about a failed command usually names the command and the version.
        if (message.includes(`--${stage}`)) return message;
        const what = { pull: "Download failed", held: "Held back", health: "Unhealthy", migrate: "Migration failed" }[stage] ?? `--${stage} failed`;
        return `${what}${version ? ` (v${version})` : ""}: ${message}`;
      };
      const delay = () => {
        if (machine.retrying) return "Asked to try again";
        if (download) return `Downloading ${download.version ? `v${download.version}` : "changes"}: ${bytes(download.received_bytes)} received`;
        if (machine.remaining_delay_seconds) return `Switches in ${age(machine.remaining_delay_seconds)} (--spread)`;
        if (machine.turn === "failed") return failure ? null : "Failed in its turn";
        if (machine.turn) return TURN_REASONS[machine.turn];
        if (state !== "behind") return null;
        if (!target) return "Its channel has no version";
        if (machine.changing) return `Switching to v${target}`;
        return machine.follows ? `Has not switched to v${target} yet` : `Pulled once ${age(machine.age_seconds)} ago, and does not follow`;
      };
      const health = () => {
        const check = machine.failing_check;
        if (check) return `Its health check has failed for ${age(check.seconds)}${check.output ? `: ${check.output}` : ""}`;
        if (machine.healthy === null || state === "silent" || failure?.stage === "health") return null;
        return machine.healthy ? "Its health check passes" : "Its health check fails";
      };
      return [
        machine.problem === "stalled" && `No progress for ${age(machine.standstill_seconds)}`,
        state !== "silent" ? delay() : machine.ended ? `Ended cleanly ${age(machine.age_seconds)} ago` : `No report for ${age(machine.age_seconds)}`,
        failure && failed(failure), health(), machine.stopped && "The machine has stopped deploying",
        machine.name_shared && "Several processes share this name",
        machine.certificate_expiring && `Certificate ${machine.certificate_expiry < now ? "expired" : "expires"} ${dateTime(machine.certificate_expiry)}`,
      ].filter(Boolean).map(each => clipped("p.message", each));
    }

    const machinesOf = rollouts => rollouts.flatMap(({ keyspace, machines }) => machines.map(each => ({ keyspace, ...each })));

    // `unlisted` tells how many machines of a keyspace the server has left out.
    function machineRows(list, machines, limit, { rollouts, time }, unlisted) {
      const urgency = each => each.ended ? 3 : { failed: 0, silent: 1, behind: 2 }[each.state] ?? 4;
      machines.sort((a, b) => urgency(a) - urgency(b) || a.name.localeCompare(b.name, "en", { numeric: true }));
      const [shown, button] = fold(list, machines, limit, "machine");
      const runs = each => each.version ? ` · runs v${each.version}${each.other_content ? " (other content)" : ""}` : "";
      const state = each => {
        if (["stalled", "held"].includes(each.problem)) return badge("warning", each.problem);
        return each.ended ? badge("unknown", "stopped") : badge(STATES[each.state], each.state);
      };
      const rows = shown.map(each => element("div.row.machine",
        element("div", clipped("b.name", each.name), [each.destination, each.identity].filter(Boolean).map(text => clipped("small", text))),
        state(each), element("div.reason", reasons(each, time)), clipped("small.position", `${subjectOf(each)}${runs(each)}`)));
      const rest = shown.length < machines.length ? [] : rollouts.filter(unlisted).map(each =>
        note(withCommands(`${count(unlisted(each))} more in \`streamdiff rollout status --keyspace ${each.keyspace}\``)));
      return [...rows, ...rest, button].flat();
    }

    function attention(fleet) {
      const problems = problemsOf(fleet.rollouts);
      if (!problems.length) return [];
      // The rows of the machines tell the other problems.
      const general = problems.filter(each => !each.machines || each.problem === "dropped_version").map(each =>
        element("div.row.problem", clipped("b.name", subjectOf(each)),
          clipped("p.message", capitalized(each.summary) + (each.detail ? `: ${each.detail}` : ""))));
      const ways = waysOut(fleet.rollouts.flatMap(each => each.verdict.ways_out)
        .filter((way, index, all) => all.findIndex(each => each.effect === way.effect) === index));
      const unlisted = ({ verdict, machines }) => verdict.affected_machines - machines.filter(each => each.problem).length;
      const affected = sum(fleet.rollouts.map(each => each.verdict.affected_machines));
      return section("attention", "Needs attention", affected ? counted(affected, "machine") : "", general,
        ways.length === 0 ? [] : element("div.row.problem", ways),
        machineRows("attention", machinesOf(fleet.rollouts).filter(each => each.problem), 6, fleet, unlisted));
    }

    // The machines that need nobody, but are not up to date or have a warning.
    function otherMachines(fleet) {
      const machines = machinesOf(fleet.rollouts).filter(each => !each.problem);
      const unlisted = ({ counts, verdict, machines }) =>
        Math.max(0, counts.failed + counts.behind + counts.silent - verdict.affected_machines - machines.filter(each => !each.problem).length);
      if (!machines.length) return [];
      return section("others", "Other machines", counted(machines.length + sum(fleet.rollouts.map(unlisted)), "machine"),
        machineRows("others", machines, 4, fleet, unlisted));
    }

    // Empty states

    function firstSteps(status, channels) {
      const channel = channels.find(each => each.name === "stable") ?? channels.find(each => each.name !== null);
      const name = channel?.keyspace ?? "site";
      const publish = `streamdiff publish ./public ${name}`;
      // A server that only replicates keys may never deploy anything, so it gets one line.
      if (!channels.length && status.keyspaces.length) {
        const hint = note(withCommands(`No keyspace has versions. To deploy a directory, start with \`${publish}\``));
        return Object.assign(element("section", hint), { id: "start" });
      }
      const step = (title, place, command) => element("li", element("b", title), element("small", place), element("code", command));
      const source = channel && channel.name !== "stable" ? `${name}:${channel.name}` : name;
      return section("start", channels.length ? "Add the first machine" : "Nothing is published yet", "", element("ol.row.steps",
        channel ? [] : step("Publish a directory", "on your computer", publish),
        step("Create a token", "on the server, if it uses TLS", `streamdiff invite ${name}`),
        step("Deploy", "on each machine", `streamdiff deploy ${source} /srv/${name}`)));
    }

    function rolloutPart(status, fleet) {
      if (!fleet?.histories && !fleet?.rollouts.length) {
        return part("rollout", "Rollout", element("section", note("The channels and machines are unknown at the moment.")));
      }
      const keyspaces = new Set([...fleet.histories ?? [], ...fleet.rollouts].map(each => each.keyspace));
      const channels = [...keyspaces].flatMap(each => channelsOf(each, fleet));
      return part("rollout", "Rollout", channels.length ? channelList(channels, fleet) : [], attention(fleet),
        otherMachines(fleet), mirrorList(fleet),
        channels.some(each => each.total) ? [] : firstSteps(status, channels));
    }

    // Versions

    function versionList({ keyspace, versions, channels }, status, fleet) {
      const groups = fleet.rollouts.find(each => each.keyspace === keyspace)?.groups ?? [];
      const { retained = versions.length, history_bytes, draft, job } = status.versions?.find(each => each.keyspace === keyspace) ?? {};
      const [shown, button] = fold(`versions/${keyspace}`, versions, 4, "version");
      const rows = shown.map((each, index) => {
        const tags = channels.filter(channel => channel.version === each.version).map(channel => clipped("span.tag", channel.name));
        const machines = machineCount(groups.filter(group => group.version === each.version && !group.other_content));
        const isWithdrawn = channels.some(({ move }) => move?.rollback && move.from === each.version);
        const batches = batchesOf(keyspace, fleet.rollouts).find(rollout => rollout.version === each.version);
        const remark = () => {
          if (batches) return batchesBadge(batches);
          if (tags.length) return [];
          if (isWithdrawn) return badge("unknown", "rolled back");
          return !index && channels.length ? badge("warning", "on no channel") : [];
        };
        return element("div.row.version",
          element("div.line", element("b", versionName(each.version)), tags, remark(),
            each.unfinished_push ? badge("warning", "unfinished push") : []),
          message(each.message), element("small.writer", element("bdi", each.author)),
          element("div.facts", element("small", machines ? counted(machines, "machine") : []),
            element("small", bytes(each.bytes)), element("small", ago(each.time, fleet.time))));
      });
      const facts = [job, draft && "unpublished changes", `${count(retained)} retained`, history_bytes && `${bytes(history_bytes)} of history`];
      const rest = shown.length < versions.length || retained <= versions.length ? []
        : note(withCommands(`${retained - versions.length} more in \`streamdiff version log --keyspace ${keyspace}\``));
      return section(`versions-${keyspace}`, keyspace, facts.filter(Boolean).join(" · "),
        rows.length ? rows : note("The first version is not complete yet."), rest, button);
    }

    function versionsPart(status, fleet) {
      if (!fleet?.histories?.length) return [];
      const latest = history => history.versions[0]?.time ?? fleet.time;
      const [shown, button] = fold("histories", [...fleet.histories].sort((a, b) => latest(b) - latest(a)), 3, "keyspace");
      return part("history", "Versions", shown.map(each => versionList(each, status, fleet)), button);
    }
    """#
}
