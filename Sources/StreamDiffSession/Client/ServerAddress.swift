import StreamDiffCore

/// The address of a server: `HOST:PORT`, `[V6]:PORT`, or a host alone with the default port.
public struct ServerAddress: Hashable, Sendable, CustomStringConvertible {
  public static let defaultPort = 7400

  public let host: String
  public let port: Int

  public init(host: String, port: Int) { (self.host, self.port) = (host, port) }

  /// - Returns: `nil` for text that is no address. Hosts are printable ASCII, as resolvers require. An IPv6 address needs
  ///   brackets: without them its end could be a port.
  public init?(_ text: some StringProtocol) {
    guard text.utf8.allSatisfy({ 0x21...0x7e ~= $0 }) else { return nil }
    // Generic code would make the runtime search for conformances at the start of each command.
    let text = String(text)
    var host = text[...]
    var port = Self.defaultPort
    if !text.hasSuffix("]"), let colon = text.lastIndex(of: ":") {
      guard let number = Int(text[text.index(after: colon)...]), (0...65535).contains(number) else {
        return nil
      }
      (host, port) = (text[..<colon], number)
    }
    let isBracketed = host.hasPrefix("[") && host.hasSuffix("]")
    if isBracketed { host = host.dropFirst().dropLast() }
    let foreign = isBracketed ? "/[]" : "/[]:"
    guard !host.isEmpty, !host.contains(where: { foreign.contains($0) }) else { return nil }
    self.init(host: String(host), port: port)
  }

  /// Explains why `text` is no address.
  public static func fault(of text: some StringProtocol) -> String {
    if let scheme = text.firstRange(of: "://") {
      // A URL may hold a password, so only its host and port are repeated.
      let authority = text[scheme.upperBound...].split(separator: "@").last?.prefix { !"/?#".contains($0) }
      let example = authority.flatMap { ServerAddress($0) == nil ? nil : String($0) } ?? "HOST:PORT"
      let tls = text.lowercased().hasPrefix("https:") ? ", and turn TLS on with --tls-ca" : ""
      return "a server's address is not a URL: write \(example)\(tls)"
    }
    let isBare = text.count { $0 == ":" } > 1 && !text.contains("[")
    let advice = isBare ? "; an IPv6 address stands in brackets: [::1]:7400" : ""
    return "'\(printable(text.utf8))' is no HOST:PORT\(advice)"
  }

  public var description: String { host.contains(":") ? "[\(host)]:\(port)" : "\(host):\(port)" }

  /// Whether it stands for all addresses of a machine, so that nobody can connect to it from elsewhere.
  package var isWildcard: Bool { ["0.0.0.0", "::", "*"].contains(host) }

  /// Whether the traffic stays on this machine: 127/8, ::1, or localhost.
  public var isLoopback: Bool {
    if host == "localhost" || host == "::1" { return true }
    let parts = host.split(separator: ".", omittingEmptySubsequences: false)
    return parts.count == 4 && parts[0] == "127" && parts.allSatisfy { UInt8($0) != nil }
  }
}
