extension StatusPage {
  /// The style sheet, for light and dark themes and for screens down to the width of a phone.
  static let style: String = #"""
    :root {
      color-scheme: light dark;
      --page: #f6f7f9; --card: #fff; --line: #e4e7ec; --text: #18212f; --muted: #616c7d; --accent: #3560d8;
      --ok: #157f4a; --warning: #9c5b00; --critical: #c62f3a; --unknown: #737373;
    }
    @media (prefers-color-scheme: dark) {
      :root {
        --page: #0f131a; --card: #171d27; --line: #29313f; --text: #e4e9f1; --muted: #94a0b3; --accent: #7ba0ff;
        --ok: #48c788; --warning: #f0ad3e; --critical: #ff7480; --unknown: #9a9a9a;
      }
    }
    * { box-sizing: border-box; min-width: 0; }
    body {
      --inset: 20px; --names: 220px;
      max-width: 1240px; margin: 0 auto; padding: 0 28px 40px; background: var(--page); color: var(--text);
      font: 13px/1.5 Inter, system-ui, sans-serif; overflow-wrap: anywhere;
    }
    header {
      display: flex; flex-wrap: wrap; align-items: center; gap: 4px 18px; padding: 16px 0;
      border-bottom: 1px solid var(--line); color: var(--muted);
    }
    header strong { display: flex; align-items: center; gap: 8px; font-size: 16px; color: var(--text); }
    header svg { width: 20px; fill: none; stroke: var(--accent); stroke-width: 3; stroke-linejoin: round; }
    nav { display: flex; gap: 16px; margin-left: auto; }
    a { color: var(--accent); text-decoration: none; }
    a:hover, button:hover { text-decoration: underline; }
    code { padding: 2px 5px; border-radius: 4px; background: var(--page); color: var(--text); font: 12px/1.5 ui-monospace, monospace; user-select: all; }
    p, figure, ol, h2, h3 { margin: 0; }
    b, h1, h2, h3 { font-weight: 600; }
    small, th, .muted { color: var(--muted); font-size: 12px; font-weight: 400; }
    figure, .legend, .facts { font-variant-numeric: tabular-nums; }
    .absent { color: var(--muted); }
    .clipped { display: block; overflow: hidden; text-overflow: ellipsis; white-space: nowrap; }
    .message, .name { display: -webkit-box; -webkit-box-orient: vertical; -webkit-line-clamp: 2; white-space: normal; }

    /* States */
    .ok { --tone: var(--ok); }
    .active { --tone: var(--accent); }
    .warning { --tone: var(--warning); }
    .critical { --tone: var(--critical); }
    .unknown, .stale * { --tone: var(--unknown); }
    .stale { --accent: var(--unknown); opacity: .6; }
    h1::before, .badge::before, .legend span::before {
      content: ""; display: inline-block; width: 7px; height: 7px; margin: 0 6px 1px 0; border-radius: 50%; background: var(--tone);
    }
    h1 { margin: 28px 0 2px; padding-left: 30px; font-size: 22px; line-height: 1.3; letter-spacing: -.01em; }
    h1::before { width: 12px; height: 12px; margin: 0 14px 2px -26px; box-shadow: 0 0 0 4px color-mix(in srgb, var(--tone) 20%, transparent); }
    h1.critical { color: var(--tone); }
    #detail { padding-left: 30px; color: var(--muted); }
    .badge {
      padding: 2px 9px; border-radius: 99px; background: color-mix(in srgb, var(--tone) 11%, var(--card));
      color: var(--tone); font-size: 12px; white-space: nowrap;
    }
    .tag { width: fit-content; max-width: 100%; padding: 0 7px; border: 1px solid var(--line); border-radius: 5px; background: var(--page); font-size: 12px; }

    /* Cards, lists and tables */
    .part { display: flex; flex-wrap: wrap; gap: 12px; margin-top: 28px; }
    .part > * { flex: 1 1 100%; }
    h2 { font-size: 16px; }
    section, #overview figure, .part > button { border: 1px solid var(--line); border-radius: 10px; background: var(--card); }
    h3 { display: flex; flex-wrap: wrap; justify-content: space-between; align-items: baseline; gap: 2px 16px; padding: 11px var(--inset); font-size: 14px; }
    .row { padding: 10px var(--inset); border-top: 1px solid var(--line); overflow: hidden; }
    .row:first-child { border-top: 0; }
    .line { display: flex; flex-wrap: wrap; align-items: baseline; gap: 4px 10px; }
    button {
      display: block; width: 100%; padding: 9px var(--inset); border: 0; border-top: 1px solid var(--line);
      background: none; color: var(--accent); font: inherit; text-align: left; cursor: pointer;
    }
    .scroll { overflow-x: auto; }
    table { width: 100%; border-collapse: collapse; }
    th, td { padding: 8px var(--inset); border-top: 1px solid var(--line); text-align: left; white-space: nowrap; }
    td .clipped { max-width: 200px; }
    .prose { display: block; min-width: 240px; white-space: normal; }

    /* The rollout and the versions */
    .channel, .machine, .version, .connection { display: grid; gap: 4px 20px; align-items: baseline; }
    .channel { grid-template-columns: var(--names) 1fr 36%; align-items: start; padding-block: 16px; }
    .channel .name, .title { margin-bottom: 3px; font-size: 15px; }
    .title { display: flex; gap: 10px; }
    .title b { flex: none; }
    .batches { display: grid; gap: 3px; margin-top: 10px; }
    .ways { display: grid; grid-column: 2 / -1; gap: 4px; margin-top: 6px; }
    .ways small { margin-right: 8px; }
    .bar { display: flex; gap: 2px; height: 12px; margin: 5px 0 9px; border-radius: 4px; overflow: hidden; }
    .bar:empty { background: var(--line); }
    .bar span { min-width: 5px; background: var(--tone); }
    .legend, .legend small { display: flex; flex-wrap: wrap; gap: 0 12px; color: var(--muted); font-size: 12px; }
    .legend b { margin-right: auto; color: var(--text); }
    .machine { grid-template-columns: var(--names) minmax(76px, max-content) 1fr fit-content(260px); }
    .problem { display: grid; grid-template-columns: var(--names) 1fr; gap: 4px 20px; }
    .problem .ways { margin-top: 0; }
    .machine .badge { justify-self: start; }
    .reason .message { -webkit-line-clamp: 4; }
    .position, .facts { text-align: right; }
    .version { grid-template-columns: var(--names) 1fr 1fr 250px; }
    .facts { display: grid; grid-template-columns: 4fr 3fr 3fr; align-items: baseline; }
    .steps { display: flex; flex-wrap: wrap; gap: 20px; padding-block: 18px 20px; list-style: none; counter-reset: step; }
    .steps li { flex: 1 1 300px; counter-increment: step; }
    .steps li::before {
      content: counter(step); float: left; width: 28px; margin: 5px 12px 0 0; border-radius: 50%; line-height: 28px;
      background: color-mix(in srgb, var(--accent) 13%, var(--card)); color: var(--accent); font-weight: 600; text-align: center;
    }
    .steps li > * { display: block; }
    .steps code { margin-top: 12px; padding: 9px 12px; border: 1px solid var(--line); border-radius: 6px; }

    /* The server */
    #overview, .charts { display: grid; grid-template-columns: repeat(4, 1fr); gap: 12px; }
    #overview figure { padding: 12px var(--inset); }
    #overview figcaption { flex-direction: column; }
    #overview b { font-size: 18px; }
    .connection { grid-template-columns: var(--names) 1fr; align-items: start; padding-block: 12px; }
    .charts { gap: 6px 24px; }
    .charts p { grid-column: 1 / -1; }
    figcaption { display: flex; flex-wrap: wrap; justify-content: space-between; align-items: baseline; }
    figure svg { display: block; width: 100%; height: 28px; margin-top: 2px; border-bottom: 1px solid var(--line); }
    polyline { fill: none; stroke: var(--accent); stroke-width: 1.5; stroke-linejoin: round; vector-effect: non-scaling-stroke; }
    polygon { fill: var(--accent); opacity: .1; }

    @media (max-width: 960px) {
      body { --inset: 14px; --names: 140px; }
      .connection { grid-template-columns: 1fr; row-gap: 10px; }
      .version { grid-template-columns: 1fr auto; row-gap: 2px; }
      .version > .message, .writer { grid-column: 1 / -1; }
      .facts { display: flex; grid-area: 1 / 2; gap: 10px; }
    }
    @media (max-width: 720px) {
      body { padding: 0 12px 20px; }
      header span { order: 1; flex-basis: 100%; }
      h1 { margin-top: 20px; font-size: 18px; }
      .channel, .problem { grid-template-columns: 1fr; }
      .channel > :first-child { display: flex; flex-wrap: wrap; align-items: baseline; gap: 0 10px; }
      .title { font-size: 14px; }
      .ways { grid-column: 1; }
      .machine { grid-template-columns: 1fr auto; row-gap: 2px; }
      .reason, .position { grid-column: 1 / -1; text-align: left; }
      .version { column-gap: 8px; }
      #overview, .charts { grid-template-columns: 1fr 1fr; column-gap: 12px; }
      table, tr { display: block; }
      tr { padding: 8px var(--inset); border-top: 1px solid var(--line); }
      tr.headings { display: none; }
      td {
        display: flex; justify-content: space-between; align-items: baseline; gap: 16px; padding: 2px 0; border: 0;
        text-align: right; white-space: normal;
      }
      td::before { content: attr(data-label); flex: none; color: var(--muted); font-size: 12px; }
      .prose { min-width: 0; }
    }
    """#
}
