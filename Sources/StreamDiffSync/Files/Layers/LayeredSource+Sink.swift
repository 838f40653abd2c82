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

  /// Applies the differences in key order to a sink that holds the base, and seals it.
  ///
  /// - Returns: the sealed content. Its root differs if the sink needs another round, which a comparison must plan.
  /// - Throws: `ReadFailure`, or what the sink throws.
  package func write(to sink: some SyncSink, meter: SyncMeter) async throws -> any SyncContent {
    let failure = FirstFailure()
    var ordinal = Ordinal(1)
    var start: [UInt8]? = []
    while let lower = start {
      let (page, next) = try await reading { try differences(from: lower) }
      var rest = page[...]
      while !rest.isEmpty {
        try Task.checkCancellation()
        let batch = Self.takeBatch(from: &rest)
        let run = OperationRun(firstOrdinal: ordinal, operations: try await reading { try encode(batch) })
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
      start = next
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

/// The first error that a sink reports, from any thread.
private final class FirstFailure: Sendable {
  private let error = Mutex<(any Error)?>(nil)

  func note(_ new: any Error) { error.withLock { $0 = $0 ?? new } }

  func check() throws {
    if let error = error.withLock({ $0 }) { throw error }
  }
}
