import StreamDiffCore
import StreamDiffStorage

/// Reads an older version for an export, as its difference from a newer one. It holds no iterator between two calls.
final class VersionScan: @unchecked Sendable {  // one call at a time
  typealias Filter = (_ key: [UInt8]) throws -> Bool

  private enum Phase {
    /// Checks the version's root.
    case checking
    case changes(after: [UInt8]?)
    /// Computes the root of what the filter leaves.
    case filtering(from: [UInt8])
    case done
  }

  private static let pageKeys = 1024

  /// The version as it was exported, once `next` has returned `nil`.
  private(set) var position: KeyspacePosition
  private let version: VersionNumber
  private let newer: VersionNumber
  private let name: KeyspaceName
  /// Shows the version, after the first call of `next`.
  private var view: StateView
  private let filter: Filter?
  private var phase = Phase.checking
  private var pending: ArraySlice<VersionDifference.Change> = []
  private var block: [UInt8] = []
  private var builder = MerkleTreeBuilder()

  /// - Parameter filter: must give the same answer for a key in all versions.
  init(
    _ version: VersionRecord, before newer: VersionNumber, of name: KeyspaceName, in view: StateView,
    filter: Filter?
  ) {
    (self.version, self.newer, position) = (version.number, newer, version.position)
    (self.view, self.name, self.filter) = (view, name, filter)
  }

  private var keyspace: KeyspaceRecord {
    guard let record = view.stored.keyspace(named: name) else { preconditionFailure("\(name) is not stored") }
    return record
  }

  /// Does a bounded amount of work. Blocks.
  /// - Returns: a block of the file, no bytes if none is complete yet, or `nil` at the end.
  func next() throws -> [UInt8]? {
    guard pending.isEmpty else {
      try readValues()
      return block.count >= ExportVersionWriter.blockBytes ? try takeBlock() : []
    }
    switch phase {
    case .checking:
      view = try view.verified(at: version, of: name)
      phase = .changes(after: nil)
    case .changes(let last): try readChanges(after: last)
    case .filtering(let lower): try readRecords(from: lower)
    case .done: return block.isEmpty ? nil : try takeBlock()
    }
    return []
  }

  private func takeBlock() throws -> [UInt8] { try ExportFormat.block(exchange(&block, with: [])) }

  private func readChanges(after last: [UInt8]?) throws {
    guard
      let page = try view.difference(
        of: name, from: newer, to: version, after: last, limit: Self.pageKeys)
    else { throw StorageError(.damaged, "keyspace \(name) lacks \(newer)") }
    // Even the deletion of an excluded key would reveal its name.
    pending = try page.changes.filter { try filter?($0.key) ?? true }[...]
    phase = page.last.map { .changes(after: $0) } ?? (filter == nil ? .done : .filtering(from: []))
  }

  /// Adds pending changes until the block is full.
  private func readValues() throws {
    var keys: [[UInt8]] = []
    var bytes: Int = block.count
    while bytes < ExportVersionWriter.blockBytes, let change = pending.popFirst() {
      keys.append(change.key)
      bytes += VersionChange.headBytes + change.key.count + (change.new?.valueBytes ?? 0)
    }
    for (key, value) in zip(keys, try view.values(of: keys, in: keyspace)) {
      VersionChange(key: key, value: value).append(to: &block)
    }
  }

  private func readRecords(from lower: [UInt8]) throws {
    let limit: Int = 16 * Self.pageKeys
    let records: [DigestRecord] = try view.digests(in: keyspace, ranges: [(lower, nil)], limit: limit)
    for record in records where try filter?(record.key) ?? true {
      builder.append(key: record.key, digest: record.digest, valueBytes: record.valueBytes)
    }
    if records.count == limit, let last = records.last {
      phase = .filtering(from: last.key + [0])
    } else {
      let tree: MerkleTree = exchange(&builder, with: MerkleTreeBuilder()).finish()
      position = KeyspacePosition(root: tree.root, entries: tree.count, bytes: tree.bytes)
      phase = .done
    }
  }
}
