package import StreamDiffCore

/// One pass over everything in a state that goes on serving: every value is held against its digest, and the entries of each clean
/// Merkle leaf against that leaf, so that entries that vanished are found too.
///
/// It is read part by part, each in a view of its own: a view that is kept for hours would keep old records on disk. An entry is
/// checked as it is when its part is read. Of a leaf that changed since the last refresh, nobody knows how many entries it had.
public struct StateScrub: Sendable {
  /// How far the pass has come; `nil` at its start.
  package private(set) var position: ScrubPosition?
  /// Where an earlier process has left this pass. `findings` and `entries` lack what lies before.
  package private(set) var resumedAt: ScrubPosition?
  /// Whether everything was read.
  public private(set) var isComplete = false
  private let meter = InspectionMeter()
  /// What is damaged so far.
  public let findings = Findings()
  /// Entries read so far.
  public private(set) var entries = 0

  public init() {}

  package init(resumingAt position: ScrubPosition) {
    self.position = position
    resumedAt = position
  }

  /// Bytes of keys and values read so far.
  public var bytes: Int { (resumedAt?.bytes ?? 0) + Int(clamping: meter.done) }

  /// Bytes of keys and values in the whole state, as of the last refresh of its trees.
  public static func size(of view: StateView) -> Int {
    view.stored.keyspaces.reduce(0) { $0 + view.stored.presentTree(of: $1).bytes }
  }

  /// Reads the next part.
  /// - Parameters:
  ///   - view: the state as it is now.
  ///   - maximumBytes: of keys and values, above 0. At least one leaf is read, or one entry.
  public mutating func read(_ view: StateView, maximumBytes: Int) {
    let limit = bytes + maximumBytes
    for keyspace in view.stored.keyspaces {
      while let start = next(in: keyspace.name) {
        guard bytes < limit else { return }
        let end = read(keyspace, from: start, of: view.stored, maximumBytes: limit - bytes)
        position = ScrubPosition(keyspace: keyspace.name, next: end, bytes: bytes)
      }
    }
    isComplete = true
  }

  /// - Returns: `nil` where nothing is left to read.
  private func next(in keyspace: KeyspaceName) -> [UInt8]? {
    guard let position, position.keyspace >= keyspace else { return [] }
    return position.keyspace == keyspace ? position.next : nil
  }

  /// Reads leaves that are all clean, or all dirty.
  /// - Returns: where the next ones begin; `nil` at the end of the keyspace.
  private mutating func read(
    _ keyspace: KeyspaceRecord, from start: [UInt8], of view: StoredView, maximumBytes: Int
  ) -> [UInt8]? {
    let (leaves, end) = view.presentTree(of: keyspace).leaves(from: start, maximumBytes: maximumBytes)
    guard let first = leaves.first else { preconditionFailure("a tree without leaves") }
    // A clean leaf is read from its beginning on, also where it grew over `start` since the last part.
    var range = KeyRange(from: first.isDirty ? start : first.lower, to: end)
    if first.isDirty { range.upper = view.end(of: range, in: keyspace, maximumBytes: maximumBytes) }
    let inspection = KeyspaceInspection(
      view.reads, keyspace, range, leaves: leaves, findings: findings, meter: meter)
    let damageCount = findings.damageCount
    entries += inspection.runPart()
    if findings.damageCount > damageCount { view.audit(of: keyspace)?.suspect(range, in: keyspace) }
    return range.upper
  }
}

extension StoredView {
  /// Where a part of so many bytes ends, by the digest records. Where those cannot be read, it is the whole range: the inspection
  /// names what is wrong.
  fileprivate func end(of range: KeyRange, in keyspace: KeyspaceRecord, maximumBytes: Int) -> [UInt8]? {
    var bytes = 0
    var end: [UInt8]?
    try? DigestCursor(reads, keyspace).forEach(from: range.lower, to: range.upper) { key, record in
      if bytes >= maximumBytes { end = Array(key) }
      bytes += key.count + record.valueBytes
      return end == nil
    }
    return end ?? range.upper
  }
}

extension Finding {
  /// The error of a read that meets this damage.
  public var error: StorageError {
    if let file {
      var error = StorageError(.damaged, path: path, offset: offset, detail)
      error.file = file
      return error
    }
    let place = keyspace.map { keyspace in
      "keyspace \(keyspace)" + (key.map { ", key \"\(printable($0.prefix(64)))\": " } ?? ": ")
    }
    return StorageError(.damaged, path: path, offset: offset, (place ?? "") + detail)
  }
}
