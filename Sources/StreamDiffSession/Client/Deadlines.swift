public import StreamDiffCore
import StreamDiffWire

/// Keys that expire. These writes are applied exactly once, like `put`.
///
/// A TTL is from 1 ms to 36,500 days, and counts from the moment at which the leader takes the write.
extension StreamDiffClient {
  /// A write that has set or removed a key's deadline.
  public struct DeadlineChange: Sendable {
    /// The log index that applied it.
    public let index: LogIndex
    /// When the key expires. If the write had to be sent again, this deadline may have passed, and it is `nil` if the
    /// leader no longer knows it.
    public let deadline: KeyDeadline?
  }

  /// Writes a value that the group deletes after `ttl`. A later put without a TTL removes the deadline.
  @discardableResult
  public func put(
    _ key: [UInt8], _ value: [UInt8], ttl: Duration, in keyspace: KeyspaceName = .default
  ) async throws(ClientFailure) -> DeadlineChange {
    let response = try await put(key, value, expecting: .any, ttl: Self.checked(ttl), in: keyspace)
    return DeadlineChange(index: response.index, deadline: response.deadline)
  }

  /// Writes a value with a TTL only if the key still holds `current`.
  /// - Parameter current: `nil` if the key must be absent.
  /// - Throws: a failure with the reason `.conflict` if the key holds something else; otherwise as `put` does.
  @discardableResult
  public func put(
    _ key: [UInt8], _ value: [UInt8], replacing current: [UInt8]?, ttl: Duration,
    in keyspace: KeyspaceName = .default
  ) async throws(ClientFailure) -> DeadlineChange {
    let response = try await put(
      key, value, expecting: Self.expectation(of: key, holding: current), ttl: Self.checked(ttl), in: keyspace
    )
    return DeadlineChange(index: response.index, deadline: response.deadline)
  }

  /// Changes a key's deadline, and leaves its value alone.
  /// - Parameter ttl: `nil` for a key that never expires.
  /// - Returns: `nil` if the key is absent.
  public func expire(
    _ key: [UInt8], after ttl: Duration?, in keyspace: KeyspaceName = .default
  ) async throws(ClientFailure) -> DeadlineChange? {
    try await expiry(of: key, after: ttl, in: keyspace).change
  }

  /// Changes a key's deadline only if the key still holds `value`, as the owner of a lock does to keep it.
  /// - Parameter ttl: `nil` for a key that never expires.
  /// - Throws: a failure with the reason `.conflict` if the key is absent or holds something else; otherwise as `put` does.
  @discardableResult
  public func expire(
    _ key: [UInt8], after ttl: Duration?, ifValue value: [UInt8], in keyspace: KeyspaceName = .default
  ) async throws(ClientFailure) -> DeadlineChange {
    let ttl = try ttl.map(Self.checked)
    var hash = SHA256()
    let expected = EntryDigest.of(key: key, value: value, using: &hash)
    let response: ExpireResponse = try await write("KeyValue/ExpireIf", isConditional: true) { id in
      ExpireIfRequest(
        ExpireRequest(
          keyspace: keyspace.description, key: key, ttl: ttl, session: id.session, ordinal: id.ordinal),
        expected: expected)
    }
    return DeadlineChange(index: response.index, deadline: response.deadline)
  }

  /// Changes a key's deadline, and also tells whether the keyspace does not exist.
  package func expiry(of key: [UInt8], after ttl: Duration?, in keyspace: KeyspaceName)
    async throws(ClientFailure) -> (change: DeadlineChange?, lacksKeyspace: Bool)
  {
    let ttl = try ttl.map(Self.checked)
    let response: ExpireResponse = try await write("KeyValue/Expire") { id in
      ExpireRequest(
        keyspace: keyspace.description, key: key, ttl: ttl, session: id.session, ordinal: id.ordinal)
    }
    let change = DeadlineChange(index: response.index, deadline: response.deadline)
    return (response.isFound ? change : nil, response.lacksKeyspace)
  }

  private static func checked(_ ttl: Duration) throws(ClientFailure) -> TimeToLive {
    guard let checked = TimeToLive(ttl) else { throw ClientFailure(.refused, "\(ttl): \(TimeToLive.limits)") }
    return checked
  }
}
