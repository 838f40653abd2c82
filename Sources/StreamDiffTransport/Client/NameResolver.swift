import Dispatch
import Glibc
package import NIOCore
import NIOPosix
import StreamDiffCore

/// Resolves host names so that a slow or broken DNS server delays as few connections as possible.
///
/// SwiftNIO's default resolver queues all lookups of an event loop behind each other and counts them against the connect
/// timeout. Here each name has its own lookup, which all callers share, and keeps its last addresses until a later lookup
/// succeeds.
package final class NameResolver: Sendable {
  /// Returns the addresses of a host, with any port. May block indefinitely.
  package typealias Lookup = @Sendable (_ host: String) -> Result<[SocketAddress], Failure>

  package struct Failure: Error, Equatable, CustomStringConvertible {
    package let description: String

    package init(_ description: String) { self.description = description }
  }

  private struct Entry {
    var addresses: [SocketAddress] = []
    /// Why the last lookup failed.
    var failure: Failure?
    var lookupStart = ContinuousClock.now
    var isLookingUp = false
  }

  package static let shared = NameResolver { systemLookup($0) }

  /// Names that are remembered. It also bounds the threads that blocked lookups hold.
  package static let capacity = 200
  /// How long after the start of a lookup callers fall back to the last addresses.
  private static let refreshTimeout = Duration.milliseconds(100)

  private let entries = AsyncCondition<[String: Entry]>([:])
  private let timeout: Duration
  private let lookup: Lookup

  /// - Parameter timeout: how long a caller waits for a name that has never resolved.
  package init(timeout: Duration = .seconds(30), lookup: @escaping Lookup) {
    self.timeout = timeout
    self.lookup = lookup
  }

  /// Returns at least one address. The port of each is unspecified.
  /// - Throws: also when the task is cancelled. The lookup then continues for later callers.
  package func addresses(of host: String) async throws(Failure) -> [SocketAddress] {
    if let literal = Self.literal(host) { return [literal] }
    guard let known = refresh(host) else { throw Failure("too many name lookups are in progress") }
    let deadline =
      known.addresses.isEmpty ? ContinuousClock.now + timeout : known.lookupStart + Self.refreshTimeout
    _ = try? await withDeadline(deadline) {
      try await self.entries.waitUnlessCancelled { $0[host]?.isLookingUp == true ? nil : true }
    }
    let entry = entries.withLock { $0[host] } ?? known
    guard !entry.addresses.isEmpty else { throw entry.failure ?? Failure("the name lookup timed out") }
    return entry.addresses
  }

  /// Whether the last lookup has found that the name stands for this machine.
  package func isKnownAsLocal(_ host: String) -> Bool {
    let addresses = entries.withLock { $0[host]?.addresses } ?? []
    return addresses.contains { $0.ipAddress.flatMap { IPAddress($0) }?.isLocal == true }
  }

  /// Resolves a name in the background, so that its address is known before it is needed.
  package func prefetch(_ host: String) {
    if Self.literal(host) == nil { _ = refresh(host) }
  }

  /// Starts a lookup unless one is in progress.
  /// - Returns: `nil` if the table is full of unfinished lookups.
  private func refresh(_ host: String) -> Entry? {
    entries.withLock { entries -> Entry? in
      if entries[host] == nil, entries.count >= Self.capacity {
        let idle = entries.filter { !$0.value.isLookingUp }
        guard let oldest = idle.min(by: { $0.value.lookupStart < $1.value.lookupStart }) else { return nil }
        entries[oldest.key] = nil
      }
      var entry = entries[host] ?? Entry()
      guard !entry.isLookingUp else { return entry }
      entry.isLookingUp = true
      entry.lookupStart = .now
      entries[host] = entry
      // Unlike the global queue, a private serial queue gets a thread even when others are blocked.
      DispatchQueue(label: "sd-lookup").async { self.finish(host, self.lookup(host)) }
      return entry
    }
  }

  private func finish(_ host: String, _ result: Result<[SocketAddress], Failure>) {
    entries.update { entries in
      entries[host]?.isLookingUp = false
      switch result {
      case .success(let addresses): entries[host]?.addresses = addresses
      case .failure(let failure): entries[host]?.failure = failure
      }
    }
  }

  private static func literal(_ host: String) -> SocketAddress? {
    try? SocketAddress(ipAddress: host, port: 0)
  }

  private static func systemLookup(_ host: String) -> Result<[SocketAddress], Failure> {
    var hints = addrinfo()
    hints.ai_socktype = CInt(SOCK_STREAM.rawValue)
    var list: UnsafeMutablePointer<addrinfo>?
    let code = getaddrinfo(host, nil, &hints, &list)
    guard code == 0, let list else {
      return .failure(Failure("the name has no address (\(String(cString: gai_strerror(code))))"))
    }
    defer { freeaddrinfo(list) }
    let addresses = sequence(first: list) { $0.pointee.ai_next }.compactMap { info -> SocketAddress? in
      guard let bytes = UnsafeRawPointer(info.pointee.ai_addr) else { return nil }
      switch info.pointee.ai_family {
      case AF_INET: return SocketAddress(bytes.load(as: sockaddr_in.self), host: host)
      case AF_INET6: return SocketAddress(bytes.load(as: sockaddr_in6.self), host: host)
      default: return nil
      }
    }
    return addresses.isEmpty ? .failure(Failure("the name has no address")) : .success(addresses)
  }
}

/// Hands resolved addresses to SwiftNIO, which races the connections to them (RFC 8305).
struct ResolvedHost: Resolver, Sendable {
  let addresses: [SocketAddress]
  let loop: any EventLoop

  func initiateAQuery(host: String, port: Int) -> EventLoopFuture<[SocketAddress]> { answer(.inet, port) }
  func initiateAAAAQuery(host: String, port: Int) -> EventLoopFuture<[SocketAddress]> { answer(.inet6, port) }
  func cancelQueries() {}

  private func answer(_ family: NIOBSDSocket.ProtocolFamily, _ port: Int) -> EventLoopFuture<[SocketAddress]>
  {
    loop.submit {
      addresses.filter { $0.protocol == family }.map { address in
        var address = address
        address.port = port
        return address
      }
    }
  }
}
