extension StatusPage {
  /// The script's formats, and its builders of elements, tables and charts.
  static let elementsScript: String = #"""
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
    const heading = name => capitalized(name.replace(/_(seconds|bytes)$/, "").replaceAll("_", " "));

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

    const counted = (number, one, many = `${one}s`) => `${count(number)} ${number === 1 ? one : many}`;
    const sum = numbers => numbers.reduce((total, each) => total + each, 0);
    const dateTime = seconds => new Date(seconds * 1000).toLocaleString();

    function age(seconds) {
      const [size, unit] = [[86400, "d"], [3600, "h"], [60, "min"]].find(([size]) => seconds >= size) ?? [1, "s"];
      return `${Math.floor(seconds / size)}\u00a0${unit}`;
    }

    // `now` comes from the server, because the browser's clock may differ.
    const ago = (time, now) => titled(element("time", now - time < 60 ? "just now" : `${age(now - time)} ago`), dateTime(time));

    // Building blocks

    const badge = (health, text) => element(`span.badge.${health}`, text);
    const known = (value, format) => value == null ? element("span.muted", "unknown") : format(value);
    const note = text => element("p.row.muted", text);
    const withCommands = text => text.split("`").map((part, index) => index % 2 ? element("code", part) : part);
    const titled = (node, title) => Object.assign(node, { title });
    // Text of any length and direction. The style cuts it, and the tooltip has all of it.
    const clipped = (selector, text) => titled(element(`${selector}.clipped`, text), text);
    const part = (id, title, ...content) => Object.assign(element("div.part", element("h2", title), ...content), { id });

    function section(id, title, aside, ...content) {
      return Object.assign(element("section", element("h3", title, element("small", aside)), ...content), { id });
    }

    // The lists that the user has unfolded.
    const unfolded = new Set();

    // Returns the items to show, and the button that shows or hides the rest.
    function fold(list, items, limit, noun) {
      if (items.length <= limit) return [items, []];
      const isOpen = unfolded.has(list);
      const button = element("button", isOpen ? `Show fewer ${noun}s` : `Show ${counted(items.length - limit, `more ${noun}`)}`);
      button.dataset.list = list;
      return [isOpen ? items : items.slice(0, limit), button];
    }

    function table(list, headings, rows, limit = 10, noun = "row") {
      // A narrow screen hides the headings, and shows each cell's label beside its value.
      const labelled = (cell, column) => {
        const node = element("td", cell);
        node.dataset.label = headings[column];
        return node;
      };
      const head = element("tr.headings", headings.map(each => element("th", each)));
      const [shown, button] = fold(list, rows, limit, noun);
      const body = shown.map(cells => element("tr", cells.map(labelled)));
      return element("div", element("div.scroll", element("table", head, body)), button);
    }

    // Charts

    const CHART_SAMPLES = 120, RATE_SECONDS = 5, STALL_SECONDS = 30;
    // Each poll carries over only the series that it uses, which forgets ended sessions.
    let earlier = new Map(), current = new Map(), pollTime = 0;

    // The rise of a counter per second; null at first and after a restart of the server.
    // A counter may rise in bursts, so the rate is measured from one rise to a later one. It holds for `timeout` seconds
    // without a rise.
    function rate(key, total, timeout = RATE_SECONDS) {
      let rises = earlier.get(key) ?? [];
      const last = rises.at(-1), sample = { total, time: pollTime };
      if (!last || total < last.total) rises = [sample];
      else if (total > last.total) rises = [...rises, sample];
      else if (last.isIdle || pollTime - last.time >= timeout) rises = [{ ...sample, isIdle: true }];
      while (rises.length > 2 && rises.at(-1).time - rises[1].time >= RATE_SECONDS) rises = rises.slice(1);
      current.set(key, rises);
      const from = rises[0], to = rises.at(-1);
      if (from === to) return to.isIdle ? 0 : null;
      return (to.total - from.total) / Math.max(to.time - from.time, pollTime - to.time);
    }

    function chart(owner, title, value, format, missing = "unknown") {
      const key = `${owner}/${title}`;
      const values = value == null ? [] : [...earlier.get(key) ?? [], value].slice(-CHART_SAMPLES);
      current.set(key, values);
      const low = Math.min(0, ...values), range = Math.max(0, ...values) - low || 1;
      const x = index => 100 - (values.length - 1 - index) * 100 / Math.max(values.length - 1, 15);
      const points = values.map((each, index) => `${x(index)},${35 - (each - low) / range * 30}`).join(" ");
      return element("figure",
        element("figcaption", element("small", title), element("b", value == null ? element("span.muted", missing) : format(value))),
        shape("svg", { viewBox: "0 0 100 36", preserveAspectRatio: "none", role: "img" },
          shape("title", {}, `${title}, last ${values.length} s`),
          shape("polygon", { points: `${x(0)},36 ${points} 100,36` }), shape("polyline", { points })));
    }
    """#
}
