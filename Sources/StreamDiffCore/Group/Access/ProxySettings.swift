/// The parts of a proxy variable, `[SCHEME://][USER[:PASSWORD]@]HOST[:PORT][/PATH]`. The login ends at the last `@`, so a
/// password need not be percent-encoded.
package struct ProxyURL: Sendable {
  /// In lower case.
  package let scheme: String?
  /// `USER[:PASSWORD]`, as it is written.
  package let login: String?
  /// All that follows the scheme and the login.
  package let location: String

  package init(_ text: String) {
    var rest = text.withoutOuterSpace[...]
    if let end = rest.firstRange(of: "://"), !rest[..<end.lowerBound].contains(":") {
      scheme = rest[..<end.lowerBound].lowercased()
      rest = rest[end.upperBound...]
    } else {
      scheme = nil
    }
    // A SOCKS proxy may listen on a Unix socket, whose path may contain `@`.
    let isSocket = scheme?.hasPrefix("socks") == true && rest.hasPrefix("localhost/")
    if !isSocket, let end = rest.lastIndex(of: "@") {
      login = String(rest[..<end])
      rest = rest[end...].dropFirst()
    } else {
      login = nil
    }
    location = String(rest)
  }

  /// Whether the login is percent-encoded UTF-8. Otherwise a percent sign in it stands for itself.
  package var isLoginEncoded: Bool { login?.percentDecoded != nil }

  /// `nil` unless this is an HTTP proxy with a valid host and port.
  package var httpAddress: (host: String, port: Int?)? {
    guard scheme == nil || scheme == "http", let address = HostAndPort(location.prefix { $0 != "/" }) else {
      return nil
    }
    return (address.host, address.port)
  }
}

/// An HTTP proxy that opens tunnels with CONNECT. Its description leaves the credentials out.
package struct HTTPProxy: Hashable, Sendable, CustomStringConvertible {
  package let host: String
  package let port: Int
  /// The value of `Proxy-Authorization`.
  package let authorization: String?

  package var description: String { host.contains(":") ? "[\(host)]:\(port)" : "\(host):\(port)" }

  /// Reads `[http://][USER[:PASSWORD]@]HOST[:PORT][/]`. The password need not be percent-encoded.
  package init?(_ url: String) {
    let parts = ProxyURL(url)
    guard let address = parts.httpAddress else { return nil }
    (host, port) = (address.host, address.port ?? 80)
    authorization = parts.login.map { written in
      let login: String = written.contains(":") ? written : written + ":"
      return "Basic \(Base64.encode(Array((login.percentDecoded ?? login).utf8)))"
    }
  }
}

/// Decides from `https_proxy` and `no_proxy` which servers a client may reach through a proxy.
package struct ProxySettings: Sendable {
  /// `nil` if the variable cannot be read. That is an error only when a client needs the proxy.
  package let proxy: HTTPProxy?
  private let exceptions: ProxyExceptions

  /// - Returns: `nil` if no proxy is set.
  package init?(environment: (String) -> String?) {
    guard let url = Self.value(of: "https_proxy", in: environment) else { return nil }
    proxy = HTTPProxy(url)
    exceptions = ProxyExceptions(environment: environment)
  }

  /// The value of a variable, whose name may also be in upper case. A blank variable counts as unset.
  package static func value(of name: String, in environment: (String) -> String?) -> String? {
    [name, name.uppercased()].compactMap(environment).first { !$0.withoutOuterSpace.isEmpty }
  }

  package func applies(to host: String, port: Int) -> Bool {
    let name = ProxyExceptions.normalized(host.prefix { $0 != "%" })
    return IPAddress(name)?.isLocal != true && !".\(name)".hasSuffix(".localhost")
      && !exceptions.cover(host, port: port)
  }
}

/// The servers that `no_proxy` lists.
package struct ProxyExceptions: Sendable {
  private let entries: [Substring]

  package init(environment: (String) -> String?) {
    let list = ProxySettings.value(of: "no_proxy", in: environment) ?? ""
    entries = list.split { $0 == "," || $0.isWhitespace }
  }

  package func cover(_ host: String, port: Int) -> Bool {
    let name = Self.normalized(host.prefix { $0 != "%" })
    let address = IPAddress(name)
    return entries.contains { Self.covers($0, name, address, port) }
  }

  private static func covers(_ exception: Substring, _ name: String, _ address: IPAddress?, _ port: Int)
    -> Bool
  {
    if exception == "*" { return true }
    let parts = exception.split(separator: "/")
    if parts.count == 2, let network = IPAddress(parts[0]), let length = Int(parts[1]) {
      return address?.isIn(network: network, length: length) ?? false
    }
    guard let entry = HostAndPort(exception.drop { $0 == "*" || $0 == "." }), entry.port ?? port == port
    else { return false }
    guard address == nil else { return address == IPAddress(entry.host) }
    return ".\(name)".hasSuffix(".\(normalized(entry.host[...]))")
  }

  fileprivate static func normalized(_ name: Substring) -> String {
    name.dropLast(name.hasSuffix(".") ? 1 : 0).lowercased()
  }
}

private struct HostAndPort {
  let host: String
  var port: Int?

  init?(_ text: Substring) {
    var name = text
    if IPAddress(text) == nil, !text.hasSuffix("]"), let colon = text.lastIndex(of: ":") {
      guard let number = UInt16(text[colon...].dropFirst()), number > 0 else { return nil }
      (name, port) = (text[..<colon], Int(number))
    }
    if name.hasPrefix("["), name.hasSuffix("]") { name = name.dropFirst().dropLast() }
    let isName =
      !name.isEmpty && name.allSatisfy { $0.isASCII && ($0.isLetter || $0.isNumber || ".-_".contains($0)) }
    guard isName || IPAddress(name) != nil else { return nil }
    host = String(name)
  }
}
