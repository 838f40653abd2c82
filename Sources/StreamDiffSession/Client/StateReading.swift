import StreamDiffCore
import StreamDiffTransport
import StreamDiffWire

/// What a replica has found when it read everything that it holds: `streamdiff verify --deep` prints it.
public struct StateReading: Sendable {
  public struct Damage: Sendable {
    /// `nil` where a file cannot be read.
    public let keyspace: String?
    /// The damaged entry's key, or the first key of a range that lacks entries.
    public let key: [UInt8]
    public let detail: String
  }

  public let nodeID: UInt64
  public let entries: Int
  /// Size of the keys and values that were read.
  public let bytes: Int
  /// Size of all keys and values.
  public let totalBytes: Int
  public let elapsed: Duration
  public let damageCount: Int
  /// The damages that were found first.
  public let damages: [Damage]
  /// Whether everything was read. Not if a copy has taken the place of a damaged state meanwhile.
  public let isComplete: Bool

  public var bytesPerSecond: Double { elapsed > .zero ? Double(bytes) / elapsed.seconds : 0 }

  init(_ response: ScrubResponse) {
    nodeID = response.nodeID.rawValue
    (entries, bytes, totalBytes) = (response.entries, response.bytes, response.totalBytes)
    (elapsed, damageCount, isComplete) = (response.elapsed, response.damageCount, response.isComplete)
    damages = response.damages.map {
      Damage(keyspace: $0.keyspace.isEmpty ? nil : $0.keyspace, key: $0.key, detail: $0.detail)
    }
  }
}

extension StreamDiffClient {
  /// Has the replica that is connected read everything that it holds.
  /// - Parameter progress: called about once a second.
  public func readState(
    progress: (StateReading) -> Void = { _ in }
  ) async throws(ClientFailure) -> StateReading {
    let messages = Count()
    do {
      let stream = try await connection.run { rpc in
        let stream = try await rpc.open(Self.path("Group/Scrub"))
        try await stream.sendLast(ScrubRequest().encode())
        // Where the replica cannot answer yet, it is asked again.
        _ = try await IdleTimeout.run(on: stream) { try await stream.next() }
        return stream
      }
      return try await IdleTimeout.run(on: stream, progress: { messages.value }) {
        var last: StateReading?
        while let bytes = try await stream.next() {
          messages.add(1)
          let reading = StateReading(try ScrubResponse(decoding: bytes))
          progress(reading)
          last = reading
        }
        guard let last else { throw ClientFailure(.failed, "the server ended the call without a result") }
        return last
      }
    } catch {
      throw ClientFailure(error)
    }
  }
}
