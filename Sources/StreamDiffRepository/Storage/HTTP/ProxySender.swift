import StreamDiffCore
import StreamDiffFiles

/// Chooses the proxy of each request. It follows redirects itself, because the next server may need another proxy, or none.
struct ProxySender: HTTPSender {
  let routes: ProxyRoutes
  let sender: any HTTPSender

  func send(_ request: HTTPRequest) async throws -> HTTPResponse {
    if request.followsRedirects { return try await follow(request) }
    var routed = request
    if request.agentTimeout == nil { routed.proxy = routes.proxy(for: request.url) }
    return try await sender.send(routed)
  }
}

/// Decides which proxy serves a URL. It selects the variables as libcurl does, and parses them as the client of a server does.
///
/// It takes `https_proxy` or `http_proxy` by the scheme of each request, and otherwise `all_proxy`. Unlike the client
/// of a server, it tries no direct connection first, and also accepts HTTPS and SOCKS proxies.
package struct ProxyRoutes: Sendable {
  private let http: String?
  private let https: String?
  private let exceptions: ProxyExceptions

  /// - Returns: `nil` if no proxy is set.
  package init?(environment: (String) -> String?) {
    func proxy(_ name: String) -> String? {
      // Under CGI, a header of the request sets HTTP_PROXY.
      let text = ProxySettings.value(of: name) { $0 == "HTTP_PROXY" ? nil : environment($0) }
      return text.map { Self.curlForm(of: ProxyURL($0)) }
    }
    let fallback = proxy("all_proxy")
    http = proxy("http_proxy") ?? fallback
    https = proxy("https_proxy") ?? fallback
    exceptions = ProxyExceptions(environment: environment)
    if http == nil, https == nil { return nil }
  }

  /// - Returns: the value for `CURLOPT_PROXY`, which may hold a password; `nil` for a direct connection.
  package func proxy(for url: String) -> String? {
    let isSecure = url.lowercased().hasPrefix("https://")
    let authority = url.dropFirst(isSecure ? "https://".count : "http://".count).prefix {
      !"/?#".contains($0)
    }
    let server: Substring = authority.split(separator: "@").last ?? ""
    let hasPort = server.contains(":") && !server.hasSuffix("]")
    let address = ServerAddress(hasPort ? String(server) : "\(server):\(isSecure ? 443 : 80)")
    if let address, exceptions.cover(address.host, port: address.port) { return nil }
    return isSecure ? https : http
  }

  /// Writes a proxy as a strict URL. A scheme or a location that only libcurl understands stays as it is, and libcurl
  /// supplies a missing port.
  private static func curlForm(of url: ProxyURL) -> String {
    var location = url.location
    if let address = url.httpAddress {
      location = address.host.contains(":") ? "[\(address.host)]" : address.host
      if let port = address.port { location += ":\(port)" }
    } else if url.scheme == nil, url.login == nil {
      return location
    }
    if let login = url.login {
      // If the login is valid in a URL, libcurl decodes the escapes in it, even beside a stray percent sign.
      let keepsEscapes = url.isLoginEncoded || !login.contains { "@/?# ".contains($0) }
      let encoded = PercentEncoding.encode(bytes: PathText.bytes(login), keeping: keepsEscapes ? ":%" : ":")
      location = "\(encoded)@\(location)"
    }
    return "\(url.scheme ?? "http")://\(location)"
  }
}
