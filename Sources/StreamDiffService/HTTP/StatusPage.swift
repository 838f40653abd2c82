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

  /// One module, in which the parts share their names.
  private static let script: String = [elementsScript, rolloutScript, serverScript, pollingScript]
    .joined(separator: "\n")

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
      <nav><a href="#server">Server</a><a href="metrics">Metrics</a><a href="api/status">JSON</a></nav>
    </header>
    <h1 id="health" class="unknown" aria-live="polite">Waiting for the server.</h1>
    <p id="detail"></p>
    <noscript>This page needs JavaScript. <code>streamdiff status</code> shows the same facts.</noscript>
    <main></main>
    <script type="module">\(script)</script>
    </body>
    </html>
    """
}
