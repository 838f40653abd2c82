/// An HTTP proxy that opens tunnels with CONNECT. Its description leaves the credentials out.
package struct HTTPProxy: Hashable, Sendable, CustomStringConvertible {
  package let host: String
  package let port: Int
  /// The value of `Proxy-Authorization`.
  package let authorization: String?

  package var description: String { host.contains(":") ? "[\(host)]:\(port)" : "\(host):\(port)" }

  /// Reads `[http://][USER[:PASSWORD]@]HOST[:PORT][/]`. The password need not be percent-encoded.
  package init?(_ url: String) {
    var rest = url.withoutOuterSpace[...]
    if let scheme = rest.firstRange(of: "://") {
      guard rest[..<scheme.lowerBound].lowercased() == "http" else { return nil }
      rest = rest[scheme.upperBound...]
    }
    if let end = rest.lastIndex(of: "@") {
      let login = rest[..<end] + (rest[..<end].contains(":") ? "" : ":")
      authorization = "Basic \(Base64.encode(Array((login.percentDecoded ?? String(login)).utf8)))"
      rest = rest[end...].dropFirst()
    } else {
      authorization = nil
    }
    guard let address = HostAndPort(rest.prefix { $0 != "/" }) else { return nil }
    (host, port) = (address.host, address.port ?? 80)
  }
}

/// Decides from `https_proxy` and `no_proxy` which servers a client may reach through a proxy.
package struct ProxySettings: Sendable {
  /// `nil` if the variable cannot be read. That is an error only when a client needs the proxy.
  package let proxy: HTTPProxy?
  private let exceptions: [Substring]

  /// - Returns: `nil` if no proxy is set.
  package init?(environment: (String) -> String?) {
    func value(_ name: String) -> String? {
      [name, name.uppercased()].compactMap(environment).first { !$0.withoutOuterSpace.isEmpty }
    }
    guard let url = value("https_proxy") else { return nil }
    proxy = HTTPProxy(url)
    exceptions = (value("no_proxy") ?? "").split { $0 == "," || $0.isWhitespace }
  }

  package func applies(to host: String, port: Int) -> Bool {
    let name = Self.normalized(host.prefix { $0 != "%" })
    let address = IPAddress(name)
    return address?.isLocal != true
      && !(exceptions + ["localhost"]).contains { Self.covers($0, name, address, port) }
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

  private static func normalized(_ name: Substring) -> String {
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
