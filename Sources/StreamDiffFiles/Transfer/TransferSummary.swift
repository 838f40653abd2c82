public import StreamDiffCore

/// The figures of a push or pull. Entries are files and links, or lines of NDJSON.
public struct TransferSummary: Sendable {
  public enum Mode: String, Sendable {
    /// The roots were equal, and nothing was sent.
    case equal
    /// The receiver was empty.
    case full
    /// Only differences were sent.
    case merkle
  }

  public package(set) var mode: Mode
  public internal(set) var entriesTotal: Int
  public package(set) var entriesChanged: Int
  public internal(set) var conflicts: Int
  public internal(set) var bytesLogical: UInt64
  /// Bytes of changed content that the receiver took from old versions and renamed files. Unchanged pieces do not count.
  public internal(set) var bytesReused: UInt64 = 0
  /// The client's socket bytes during the transfer, including those of calls made at the same time.
  public internal(set) var bytesSent: UInt64 = 0
  public internal(set) var bytesReceived: UInt64 = 0
  public internal(set) var seconds: Double = 0
  public internal(set) var root: Digest
  /// How many keys of the keyspace have deadlines that the transfer did not carry, as in a pull into NDJSON.
  public internal(set) var deadlinesNotCarried = 0
  /// Whether the entries are the files and links of a directory.
  package internal(set) var countsFiles = false
  package internal(set) var controller: ControllerFigures = ControllerFigures()
  /// The settings with which a push has sent, after the server's requests.
  package internal(set) var settings: AdaptationSettings?
}

extension SyncOutcome {
  /// - Parameters:
  ///   - changed: number of entries sent, interrupted sessions included.
  ///   - isFull: whether the receiver was empty.
  func mode(changed: Int, isFull: Bool) -> TransferSummary.Mode {
    if case .equal = self, changed == 0 { return .equal }
    return isFull ? .full : .merkle
  }
}

/// What a push and a pull both ask of a server or a repository.
package protocol TransferClient: Sendable {
  var bytesSent: UInt64 { get }
  var bytesReceived: UInt64 { get }
  func isArchive(_ keyspace: KeyspaceName) async throws -> Bool
}

/// The time and a client's byte counters at the start of a transfer.
struct TransferStart {
  private let time = ContinuousClock.now
  private let client: any TransferClient
  private let before: (sent: UInt64, received: UInt64)

  init(_ client: any TransferClient) {
    self.client = client
    before = (client.bytesSent, client.bytesReceived)
  }

  func finish(_ summary: inout TransferSummary) {
    summary.bytesSent = client.bytesSent - before.sent
    summary.bytesReceived = client.bytesReceived - before.received
    summary.seconds = time.duration(to: .now).seconds
  }
}
