package import StreamDiffCore
import Synchronization

/// Deadlines in memory, in the form of `SyncContent.deadlines`.
package struct DeadlineTable: SyncSource {
  private let byKey: [[UInt8]: KeyDeadline]
  private let sorted: [(key: [UInt8], deadline: KeyDeadline)]
  package let tree: MerkleTree

  package init(_ deadlines: [[UInt8]: KeyDeadline] = [:]) {
    byKey = deadlines
    sorted = deadlines.map { ($0.key, $0.value) }.sorted { KeyOrder.precedes($0.key, $1.key) }
    var builder = MerkleTreeBuilder()
    var hasher = SHA256()
    for (key, deadline) in sorted {
      let digest = EntryDigest.of(key: key, value: deadline.bytes, using: &hasher)
      builder.append(key: key, digest: digest, valueBytes: KeyDeadline.byteCount)
    }
    tree = builder.finish()
  }

  package var count: Int { sorted.count }
  package subscript(key: [UInt8]) -> KeyDeadline? { byKey[key] }

  package func readRecords(
    from lower: [UInt8], to upper: [UInt8]?, limit: Int, into records: inout [DigestRecord]
  ) {
    let start = position(of: lower)
    var hasher = SHA256()
    for (key, deadline) in sorted[start..<max(start, upper.map(position) ?? count)].prefix(limit) {
      let digest = EntryDigest.of(key: key, value: deadline.bytes, using: &hasher)
      records.append(DigestRecord(key: key, digest: digest, valueBytes: KeyDeadline.byteCount))
    }
  }

  package func readValues(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws
  {
    for (index, key) in keys.enumerated() {
      guard let value = byKey[key]?.bytes else {
        throw SyncLocalError(.sourceFailed, "\(printable(key)) has no deadline")
      }
      try visit(index, value.span.bytes)
    }
  }

  /// The index of the first entry that does not precede `key`.
  private func position(of key: [UInt8]) -> Int {
    sorted.partitioningIndex { !KeyOrder.precedes($0.key, key) }
  }
}

/// Collects a pull of `NAME@deadlines`.
final class DeadlineTableSink: SyncSink {
  private struct State {
    var deadlines: [[UInt8]: KeyDeadline] = [:]
    /// `nil` after a change.
    var table: DeadlineTable?
  }

  private let state = Mutex(State())

  func table() async -> DeadlineTable {
    await FileThreads.run { [self] in
      state.withLock { state in
        let table = state.table ?? DeadlineTable(state.deadlines)
        state.table = table
        return table
      }
    }
  }

  func content() async -> any SyncContent { await table() }
  func seal() async -> any SyncContent { await table() }

  func apply(_ run: OperationRun, done: @escaping @Sendable (Result<AppliedRun, any Error>) -> Void) {
    let bytes = run.operations.bytes
    state.withLock { state in
      state.table = nil
      // A value that is no deadline is left out, so the seal finds another root.
      for operation in run.operations {
        state.deadlines[Array(bytes[operation.key])] = KeyDeadline(bytes: Array(bytes[operation.value]))
      }
    }
    done(.success(AppliedRun()))
  }
}
