import StreamDiffCore
import StreamDiffTransport

/// The page at `/`: one constant document, whose script polls `/api/status` and `/api/rollout`.
enum StatusPage {
  static let response: HTTPResponse = {
    var response = HTTPResponse(200, document, type: "text/html; charset=utf-8")
    let policy = [
      "default-src 'none'", "script-src \(hash(script))", "style-src \(hash(style))", "connect-src 'self'",
      "img-src data:", "base-uri 'none'", "frame-ancestors 'none'",
    ]
    response.headers.append(("Content-Security-Policy", policy.joined(separator: "; ")))
    return response
  }()

  private static func hash(_ text: String) -> String {
    "'sha256-\(Base64.encode(SHA256.digest(Array(text.utf8)).bytes))'"
  }

  private static let document = """
    <!doctype html>
    <html lang="en">
    <head>
    <meta charset="utf-8">
    <meta name="viewport" content="width=device-width, initial-scale=1">
    <title>StreamDiff</title>
    <link rel="icon" href="data:,">
    <style>\(style)</style>
    </head>
    <body>
    <header>
      <strong><svg viewBox="0 0 24 24" aria-hidden="true"><path d="M12 4 21 20H3Z"/></svg>StreamDiff</strong>
      <span id="identity"></span>
      <nav><a href="metrics">Metrics</a><a href="api/status">JSON</a></nav>
    </header>
    <h1 id="health" class="unknown" aria-live="polite">Waiting for the server.</h1>
    <noscript>This page needs JavaScript. <code>streamdiff status</code> shows the same facts.</noscript>
    <main></main>
    <script type="module">\(script)</script>
    </body>
    </html>
    """

  private static let style = """
    :root {
      color-scheme: light dark;
      --page: #f4f6f9; --card: #fff; --line: #e2e6ec; --text: #18212f; --muted: #616c7d; --accent: #3560d8;
      --ok: #157f4a; --warning: #a86200; --critical: #c62f3a; --unknown: #737373;
    }
    @media (prefers-color-scheme: dark) {
      :root {
        --page: #0f131a; --card: #171d27; --line: #29313f; --text: #e4e9f1; --muted: #94a0b3; --accent: #7ba0ff;
        --ok: #48c788; --warning: #f0ad3e; --critical: #ff7480; --unknown: #9a9a9a;
      }
    }
    * { box-sizing: border-box; }
    body {
      max-width: 1240px; margin: 0 auto; padding: 0 20px 20px; background: var(--page); color: var(--text);
      font: 13px/1.5 Inter, system-ui, sans-serif; font-variant-numeric: tabular-nums;
    }
    header { display: flex; flex-wrap: wrap; align-items: center; gap: 4px 18px; padding: 16px 0; color: var(--muted); }
    header strong { display: flex; align-items: center; gap: 8px; font-size: 17px; color: var(--text); }
    header svg { width: 22px; fill: none; stroke: var(--accent); stroke-width: 3; stroke-linejoin: round; }
    nav { display: flex; gap: 16px; margin-left: auto; }
    a { color: var(--accent); text-decoration: none; }
    a:hover { text-decoration: underline; }
    code { padding: 1px 5px; border-radius: 4px; background: var(--page); font: 12px ui-monospace, monospace; user-select: all; }
    p, figure { margin: 0; }
    b { font-weight: 600; }
    small, th, .muted { color: var(--muted); font-size: 12px; font-weight: 400; }

    .ok { --tone: var(--ok); }
    .warning { --tone: var(--warning); }
    .critical { --tone: var(--critical); }
    .unknown, .stale * { --tone: var(--unknown); }
    .stale { --accent: var(--unknown); opacity: .6; }
    h1, .badge { background: color-mix(in srgb, var(--tone) 11%, var(--card)); }
    h1::before, .badge::before {
      content: ""; display: inline-block; width: .6em; height: .6em; margin: 0 .55em .05em 0;
      border-radius: 50%; background: var(--tone);
    }
    h1 {
      margin: 0 0 12px; padding: 14px 18px; border-radius: 10px; font-size: 17px; font-weight: 500; overflow-wrap: anywhere;
      border: 1px solid color-mix(in srgb, var(--tone) 35%, var(--card));
    }
    .badge { padding: 2px 9px; border-radius: 99px; color: var(--tone); font-size: 12px; white-space: nowrap; }

    main { display: flex; flex-wrap: wrap; gap: 12px; }
    main > * { flex: 1 1 100%; min-width: 0; }
    #keyspaces { flex: 2 1 640px; }
    #snapshots { flex: 1 1 300px; }
    section, #overview figure { border: 1px solid var(--line); border-radius: 10px; background: var(--card); }
    h2 { display: flex; flex-wrap: wrap; justify-content: space-between; gap: 4px 16px; margin: 0; padding: 11px 18px; font-size: 14px; font-weight: 600; }
    .row { padding: 10px 18px; border-top: 1px solid var(--line); overflow-wrap: anywhere; }
    .line { display: flex; flex-wrap: wrap; align-items: baseline; gap: 2px 12px; }
    .line > small:last-child { margin-left: auto; }
    .scroll { overflow-x: auto; }
    table { width: 100%; border-collapse: collapse; }
    th, td { padding: 7px 18px; border-top: 1px solid var(--line); text-align: left; white-space: nowrap; }
    .prose { display: block; min-width: 240px; white-space: normal; overflow-wrap: anywhere; }

    #overview, .charts { display: grid; grid-template-columns: repeat(auto-fit, minmax(140px, 1fr)); gap: 12px; }
    #overview figure { padding: 12px 18px; }
    #overview figcaption { flex-direction: column; }
    #overview b { font-size: 20px; }
    .charts { gap: 8px 28px; margin: 8px 0; }
    figcaption { display: flex; flex-wrap: wrap; justify-content: space-between; }
    figure svg { display: block; width: 100%; height: 36px; margin-top: 4px; border-bottom: 1px solid var(--line); }
    polyline { fill: none; stroke: var(--accent); stroke-width: 1.5; stroke-linejoin: round; vector-effect: non-scaling-stroke; }
    polygon { fill: var(--accent); opacity: .1; }

    @media (max-width: 720px) {
      body { padding: 0 10px 10px; }
      header span { order: 1; flex-basis: 100%; overflow-wrap: anywhere; }
      h1, h2, .row, #overview figure { padding-inline: 12px; }
      .charts { grid-template-columns: 1fr 1fr; column-gap: 16px; }
      table, tr { display: block; }
      tr { padding: 8px 12px; border-top: 1px solid var(--line); }
      tr.headings { display: none; }
      td {
        display: flex; justify-content: space-between; align-items: baseline; gap: 16px; padding: 2px 0; border: 0;
        text-align: right; white-space: normal; overflow-wrap: anywhere;
      }
      td::before { content: attr(data-label); flex: none; color: var(--muted); font-size: 12px; }
      .prose { min-width: 0; }
    }
    """
}
