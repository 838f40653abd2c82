import NIOCore
import StreamDiffCore
import StreamDiffTransport
import StreamDiffWire

/// Reads the pages of one scan. If its member fails, another one sends the rest, provided that it reports the same root.
struct ScanReader {
  private typealias Call = (stream: ClientStream, first: ScanResponse?)

  private let connection: FailoverConnection
  /// Its `after` is the last key that the caller has received.
  private var request: ScanRequest

  init(_ request: ScanRequest, over connection: FailoverConnection) {
    self.connection = connection
    self.request = request
  }

  /// Every page has the index of the first, because an equal root means the same entries as at that index.
  nonisolated(nonsending) mutating func run(_ visit: (ScanResponse) throws -> Void) async throws {
    var (stream, next) = try await begin()
    guard
      let origin = next.map({ (index: $0.index, root: $0.root, history: $0.history, version: $0.version) })
    else { return }
    try await connection.checkVersion(origin.version)
    var resumedAfter = request.after
    while var page = next {
      page.index = origin.index
      page.history = origin.history
      page.version = origin.version
      try visit(page)
      request.after = page.entries.last?.key ?? request.after
      do { next = try await Self.nextPage(of: stream) } catch {
        guard let root = origin.root, ServerFailure(error) != nil,
          resumedAfter.lexicographicallyPrecedes(request.after)
        else { throw error }
        resumedAfter = request.after
        (stream, next) = try await resume(at: root, after: error)
      }
    }
  }

  /// Before the first page, any member can take over.
  private func begin() async throws -> Call {
    try await connection.run { rpc in try await Self.open(request, on: rpc) }
  }

  private func resume(at root: Digest, after failure: any Error) async throws -> Call {
    let call = try await begin()
    guard call.first?.root != root else { return call }
    call.stream.cancel()
    throw ClientFailure(
      .unreachable,
      "the scan is incomplete, and cannot continue because the keyspace has changed since it began: scan again. "
        + "It was interrupted by: \(ClientFailure(failure))", isTransient: true)
  }

  private static func open(_ request: ScanRequest, on rpc: RPCClient) async throws -> Call {
    let stream = try await rpc.open(StreamDiffClient.path("KeyValue/Scan"))
    let first = try await IdleTimeout.run(on: stream) {
      try await stream.sendLast(request.encode())
      return try await stream.next()
    }
    return (stream, try first.map { try ScanResponse(decoding: $0) })
  }

  private static func nextPage(of stream: ClientStream) async throws -> ScanResponse? {
    try await IdleTimeout.run(on: stream) { try await stream.next() }.map { try ScanResponse(decoding: $0) }
  }
}
