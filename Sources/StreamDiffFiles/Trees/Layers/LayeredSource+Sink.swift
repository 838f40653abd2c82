package import StreamDiffCore
import Synchronization

extension LayeredSource {
  /// A value could not be read. The sink has what came before it, as after a broken connection.
  package struct ReadFailure: Error {
    package let cause: any Error
  }

  /// Bytes of operations that are in memory at a time, unless one operation is larger.
  private static let batchBytes = 1 << 20

  /// Visits the operations that turn the base into this content, in key order. Blocks.
  package func forEachDifference(_ visit: ([PlannedOperation]) throws -> Void) throws {
    var start: [UInt8]? = []
    while let lower = start {
      let (page, next) = try differences(from: lower)
      try visit(page.map(\.operation))
      start = next
    }
  }

  /// Applies the differences to a sink that holds the base, and seals it. They come in key order, except that the new pieces of
  /// a file come in file order, in which the layer has them too.
  ///
  /// - Returns: the sealed content. Its root differs if the sink needs another round, which a comparison must plan.
  /// - Throws: `ReadFailure`, or what the sink throws.
  package func write(to sink: some SyncSink, kind: KeyspaceKind, meter: SyncMeter) async throws
    -> any SyncContent
  {
    let failure = FirstFailure()
    var ordinal = Ordinal(1)
    let pages = DifferencePages(of: self, kind: kind, meter: meter)
    while let page = try await reading({ try pages.next() }) {
      var rest = page[...]
      while !rest.isEmpty {
        try Task.checkCancellation()
        let batch = Self.takeBatch(from: &rest)
        var run = OperationRun(firstOrdinal: ordinal, operations: try await reading { try encode(batch) })
        run.operations.hasVerifiedPieces = kind == .directory && !batch.contains(where: \.putsUnverifiedPiece)
        ordinal = run.lastOrdinal + 1
        meter.operations.add(run.count)
        meter.plainBytes.add(run.operations.bytes.count)
        try await sink.apply(run) { result in
          switch result {
          case .success: meter.appliedOperations.add(batch.count)
          case .failure(let error): failure.note(error)
          }
        }
        try failure.check()
      }
    }
    let sealed = try await sink.seal()
    try failure.check()
    return sealed
  }

  private func reading<Value: Sendable>(_ body: @escaping @Sendable () throws -> Value) async throws -> Value
  {
    do { return try await FileThreads.run(body) } catch { throw ReadFailure(cause: error) }
  }

  private static func takeBatch(from rest: inout ArraySlice<Difference>) -> ArraySlice<Difference> {
    var bytes = 0
    let batch = rest.prefix { difference in
      defer { bytes += difference.operation.maximumEncodedBytes }
      return bytes < batchBytes
    }
    rest = rest.dropFirst(batch.count)
    return batch
  }
}

/// The differences of a content from its base, in the order of writing. It only counts placed pieces. Calls block.
private final class DifferencePages: Sendable {
  private let content: LayeredSource
  private let kind: KeyspaceKind
  private let meter: SyncMeter
  /// The first key that is not read yet, and what has been read and not returned.
  private let state: Mutex<(start: [UInt8]?, order: FileOrder)>

  init(of content: LayeredSource, kind: KeyspaceKind, meter: SyncMeter) {
    (self.content, self.kind, self.meter) = (content, kind, meter)
    let space = content.layer.place?.directory.map { SpoolSpace(home: $0) } ?? .temporary
    state = Mutex(([], FileOrder(space: space)))
  }

  /// - Returns: `nil` after the last page. A page may be empty.
  func next() throws -> [LayeredSource.Difference]? {
    try state.withLock { state in
      let operations = try state.order.take(isEnd: state.start == nil, read: content.readValues)
      guard operations.isEmpty else { return try operations.map(content.difference) }
      guard let lower = state.start else { return nil }
      let (page, next) = try content.differences(from: lower)
      state.start = next
      guard kind == .directory else { return page }
      let placed = page.filter(\.isPlaced)
      meter.operations.add(placed.count)
      meter.appliedOperations.add(placed.count)
      meter.plainBytes.add(placed.reduce(0) { $0 + $1.operation.bytes })
      state.order.add(page.compactMap { $0.isPlaced ? nil : $0.operation })
      return []
    }
  }
}

/// The first error that a sink reports, from any thread.
private final class FirstFailure: Sendable {
  private let error = Mutex<(any Error)?>(nil)

  func note(_ new: any Error) { error.withLock { $0 = $0 ?? new } }

  func check() throws {
    if let error = error.withLock({ $0 }) { throw error }
  }
}
