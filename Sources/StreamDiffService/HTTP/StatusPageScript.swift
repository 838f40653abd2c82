extension StatusPage {
  /// Polls the server, and updates the headline and the parts of the page.
  static let pollingScript: String = #"""
    const POLL_MS = 1000, TIMEOUT_MS = 4000;
    const main = document.querySelector("main");

    function showHealth(level, sentence, detail = []) {
      const banner = document.getElementById("health");
      banner.className = level;
      patch(banner, [new Text(`${capitalized(sentence)}.`)]);
      patch(document.getElementById("detail"), [...element("p", detail).childNodes]);
      document.title = `StreamDiff: ${level}`;
    }

    // The headline is about the machines, unless the server has a problem. The other subject goes below it.
    function headline({ health, alarms }, fleet) {
      const machines = rolloutHealth(fleet?.rollouts ?? []);
      if (machines && health.level === "ok") return [machines.level, machines.summary, `${capitalized(health.summary)}.`];
      const link = alarms.length ? Object.assign(element("a", "See the alarms"), { href: "#alarms" }) : "";
      return [health.level, health.summary, [machines ? `${capitalized(machines.summary)}. ` : "", link].filter(Boolean)];
    }

    // The latest answers of /api/status and /api/rollout.
    let answers, lastAnswer = new Date();

    function show(status, fleet) {
      const identity = status.members.length > 1 ? `member ${status.node_id} · ${status.role} · term ${status.term}`
        : status.role === "leader" ? status.members[0]?.address ?? "single server" : status.role;
      patch(document.getElementById("identity"), [new Text(`${identity} · version ${status.version}`)]);
      patch(main, [rolloutPart(status, fleet), versionsPart(status, fleet), serverPart(status, fleet)].flat());
    }

    main.addEventListener("click", ({ target }) => {
      const { list } = target.dataset;
      if (!list) return;
      if (!unfolded.delete(list)) unfolded.add(list);
      show(...answers);
      [...main.querySelectorAll("button")].find(each => each.dataset.list === list)?.focus({ preventScroll: unfolded.has(list) });
    });

    async function load(path) {
      const response = await fetch(path, { signal: AbortSignal.timeout(TIMEOUT_MS) });
      if (!response.ok) throw new Error(`HTTP ${response.status}`);
      return response.json();
    }

    async function poll() {
      try {
        // A proxy may pass on only the status.
        answers = await Promise.all([load("api/status"), load("api/rollout").catch(() => null)]);
        [earlier, current, pollTime] = [current, new Map(), performance.now() / 1000];
        showHealth(...headline(...answers));
        show(...answers);
        main.className = "";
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
