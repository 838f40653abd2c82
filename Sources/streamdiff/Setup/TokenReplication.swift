import StreamDiffCore
import StreamDiffService
import StreamDiffTransport

/// Exchanges grants and revocations between a setup directory and its group. `invite` goes on if that fails, because
/// `roles.conf` has the change.
struct TokenReplication {
  /// Long enough for an election.
  private static let timeout: Duration = .seconds(5)
  /// A list or a revocation must not wait long for a server that does not answer.
  private static let shortTimeout: Duration = .seconds(2)
  private static let writeTimeout: Duration = .seconds(20)

  private let issuer: TokenIssuer
  private let servers: [ServerAddress]
  /// What the group has; `nil` if that is unknown.
  private(set) var records: [TokenRecord]?
  /// Why the group may lack a change.
  private(set) var failure: ClientFailure?

  /// Reads the group's records, unless they are `known` from a moment ago.
  /// - Parameter servers: empty if none is running.
  init(
    _ issuer: TokenIssuer, at servers: [ServerAddress], known: [TokenRecord]? = nil,
    waitsForLeader: Bool = true
  ) async {
    self.issuer = issuer
    self.servers = servers
    guard !servers.isEmpty else { return }
    records = known
    guard known == nil else { return }
    do {
      records = try await call(
        within: waitsForLeader ? Self.timeout : Self.shortTimeout, retries: waitsForLeader
      ) {
        try await $0.tokenRecords()
      }
    } catch {
      failure = ClientFailure(error)
    }
  }

  /// Brings the directory and the group to the same records.
  mutating func synchronize() async throws {
    guard let records else { return }
    await send(try issuer.synchronize(with: records))
  }

  /// Sends the records of new keys to a group that has a leader now. Otherwise the next `invite` does that.
  static func shareKeys(of issuer: TokenIssuer, with servers: [ServerAddress]) async {
    var replication = await TokenReplication(issuer, at: servers, waitsForLeader: false)
    try? await replication.synchronize()
  }

  mutating func send(_ missing: [TokenRecord]) async {
    guard !servers.isEmpty, !missing.isEmpty else { return }
    do {
      try await call(within: Self.writeTimeout, retries: true) { try await $0.replicate(missing) }
    } catch {
      failure = ClientFailure(error)
    }
  }

  /// Stores which addresses a token names. Without that, `member remove` assumes the default ones.
  func noteAddresses(_ addresses: [String], of name: TokenName) async {
    guard records != nil, failure == nil, !servers.isEmpty else { return }
    let (key, value) = TokenAddresses.entry(for: name, naming: addresses)
    _ = try? await call(as: .operator, within: Self.timeout, retries: true) {
      try await $0.put(key, value, in: .reserved)
    }
  }

  private func call<Value: Sendable>(
    as role: AccessRole = .node, within timeout: Duration, retries: Bool,
    _ body: @escaping @Sendable (StreamDiffClient) async throws -> Value
  ) async throws -> Value {
    let files = try issuer.probe(role: role, servers: servers.map(\.description))
    let client = try StreamDiffClient.forSetup(servers, files: files, retries: retries)
    let value = try await client.closing { client in
      try await withDeadline(.now + timeout) { try await body(client) }
    }
    guard let value else {
      throw ClientFailure(.unreachable, "no leader has answered within \(TimeSpan(timeout))")
    }
    return value
  }
}
