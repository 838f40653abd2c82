package import StreamDiffCore

/// Content made of layers of changes over a base: the newest layer that has a key decides it. The base must not change
/// while it is read. Calls block.
///
/// Each new layer is merged with the earlier ones, so a read costs the same however many there are.
package struct LayeredSource: SyncSource, DeltaBase {
  package typealias Base = any SyncContent & DeltaBase

  /// An operation that the base needs in order to become this content.
  package struct Difference: Sendable {
    package let operation: PlannedOperation
    fileprivate let put: ChangeLayer.Put?
    /// The entry that the base has; set only by `differences`.
    fileprivate(set) var old: DigestRecord?

    var new: DigestRecord? {
      put.map { DigestRecord(key: operation.key, digest: $0.digest, valueBytes: $0.valueBytes) }
    }

    /// Whether the sink has the value already.
    var isPlaced: Bool {
      if case .placed? = put?.location { true } else { false }
    }

    /// Whether it puts a piece whose key may state another digest than its bytes have.
    var putsUnverifiedPiece: Bool {
      guard let put, ContentID(key: operation.key)?.isPiece == true else { return false }
      if case .spilled(let place) = put.location { return !place.isHashedPiece }
      return true
    }
  }

  /// Records that one read fetches at least: a run of deleted keys would otherwise cost a read for each.
  private static let leastPage = MerkleTree.leafCapacity
  /// Adjacent values that one call reads: few enough to stay in the cache of a core until they are checked and copied.
  private static let runBytes: Int = 256 << 10

  let base: Base
  private(set) var layer = ChangeLayer()
  package private(set) var tree: MerkleTree

  /// Makes content without layers, which equals `base`.
  package init(_ base: Base) {
    self.base = base
    tree = base.tree
  }

  /// - Parameter writer: has been made over `layer`.
  func adding(_ writer: inout ChangeLayerWriter) throws -> LayeredSource {
    try replacingLayer(by: writer.finish())
  }

  func replacingLayer(by layer: ChangeLayer) throws -> LayeredSource {
    var next = self
    next.layer = layer
    var tree = base.tree
    var usedFiles: Set<Int> = []
    try layer.forEachChange { change in
      _ = tree.touch(change.key)
      if case .spilled(let place)? = change.put?.location { usedFiles.insert(place.file) }
    }
    next.layer.releaseFiles(except: usedFiles)
    _ = try tree.refresh(reading: &next)
    next.tree = tree
    return next
  }

  package func readRecords(
    from lower: [UInt8], to upper: [UInt8]?, limit: Int, into records: inout [DigestRecord]
  ) throws {
    try layer.readRecords(from: lower, to: upper, limit: limit, into: &records, leastPage: Self.leastPage) {
      try base.readRecords(from: $0, to: $1, limit: $2, into: &$3)
    }
  }

  package func readValues(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws
  {
    let puts = try keys.map { key in
      guard let change = try layer.change(of: key) else { return (ChangeLayer.Location.base(key), 0) }
      guard let put = change.put else {
        throw SyncLocalError(.sourceChanged, "\(printable(key)) has been deleted")
      }
      return (put.location, put.valueBytes)
    }
    try read(puts, visit)
  }

  package func expectations(of keys: [[UInt8]]) -> [Expectation] { keys.map { _ in .any } }

  package func sorter(_ rules: PlanRules, for kind: KeyspaceKind) -> any OperationSorter {
    sorter(of: kind, rules)
  }

  /// Visits values in order. Neighbours in the base, or in a file of the layer, share one read.
  private func read(
    _ values: [(location: ChangeLayer.Location, bytes: Int)], _ visit: (Int, RawSpan) throws -> Void
  ) throws {
    let needsOrder = !base.readsInAnyOrder
    var keys: [[UInt8]] = []
    func readBase(before end: Int) throws {
      guard !keys.isEmpty else { return }
      let first = end - keys.count
      try base.readValues(of: exchange(&keys, with: [])) { try visit(first + $0, $1) }
    }
    var index = 0
    while index < values.count {
      let start = index
      index += 1
      switch values[start].location {
      case .base(let key):
        if needsOrder, let last = keys.last, !KeyOrder.precedes(last, key) { try readBase(before: start) }
        keys.append(key)
      case .placed: throw SyncLocalError(.sourceChanged, "a layer does not have a piece that is in its file")
      case .inline(let value):
        try readBase(before: start)
        try value.withUnsafeBytes { try visit(start, $0.bytes) }
      case .spilled(let first):
        try readBase(before: start)
        var (run, size) = ([(place: first, bytes: values[start].bytes)], values[start].bytes)
        while index < values.count, size < Self.runBytes, case .spilled(let next) = values[index].location,
          next.file == first.file, next.offset == first.offset + UInt64(size)
        {
          run.append((next, values[index].bytes))
          (size, index) = (size + values[index].bytes, index + 1)
        }
        try layer.read(run) { try visit(start + $0, $1) }
      }
    }
    try readBase(before: values.count)
  }

  // MARK: Differences from the base

  /// Reads a page of the differences from the key `lower` on, in key order. The page may be empty.
  /// - Returns: also where the next page begins; `nil` after the last one.
  package func differences(from lower: [UInt8]) throws -> (page: [Difference], next: [UInt8]?) {
    let changes = try layer.changes(from: lower, to: nil, limit: SessionLimits.batchOperations)
    let next = changes.last.map { $0.key + [0] }
    var (below, isBaseRead) = (ArraySlice<DigestRecord>(), false)
    var page: [Difference] = []
    for change in changes {
      below = below.drop { KeyOrder.precedes($0.key, change.key) }
      if below.isEmpty, !isBaseRead {
        var records: [DigestRecord] = []
        try base.readRecords(from: change.key, to: next, limit: Self.leastPage, into: &records)
        (below, isBaseRead) = (records[...], records.count < Self.leastPage)
      }
      let old = below.first.flatMap { $0.key == change.key ? $0 : nil }
      // A later layer may have undone the change of an earlier one.
      guard old?.digest != change.put?.digest else { continue }
      let operation = PlannedOperation(
        key: change.key, change: change.put.map { .put(valueBytes: $0.valueBytes) } ?? .delete,
        expectation: old.map { .digest($0.digest) } ?? .absent)
      page.append(Difference(operation: operation, put: change.put, old: old))
    }
    return (page, next)
  }

  /// Finds the difference again from which an operation was taken.
  func difference(for operation: PlannedOperation) throws -> Difference {
    guard operation.change != .delete else { return Difference(operation: operation, put: nil) }
    guard let put = try layer.change(of: operation.key)?.put else {
      throw SyncLocalError(.sourceChanged, "the index of a layer has lost \(printable(operation.key))")
    }
    return Difference(operation: operation, put: put)
  }

  /// Encodes differences with their values.
  package func encode(_ differences: ArraySlice<Difference>) throws -> EncodedOperations {
    var bytes: [UInt8] = []
    bytes.reserveCapacity(differences.reduce(0) { $0 + $1.operation.maximumEncodedBytes })
    var rest = differences
    func appendDeletions() throws {
      while let first = rest.first, first.put == nil {
        try OperationEncoding.append(deleting: first.operation.key, expecting: .any, to: &bytes)
        rest.removeFirst()
      }
    }
    try read(differences.compactMap(\.put).map { ($0.location, $0.valueBytes) }) { _, value in
      try appendDeletions()
      let key = rest.removeFirst().operation.key
      try value.withUnsafeBytes { value in
        try OperationEncoding.append(
          put: key.span, expecting: .any, value: value.bindMemory(to: UInt8.self).span, to: &bytes)
      }
    }
    try appendDeletions()
    return try EncodedOperations(bytes)
  }
}

extension LayeredSource: DigestReader {
  package func disagreement(from lower: [UInt8]) -> any Error {
    SyncLocalError(.sourceChanged, "the base of a layer has changed after \(printable(lower))")
  }
}

extension ChangeLayer {
  /// Reads the records of some base with this layer's changes.
  /// - Parameter leastPage: the records that one read of the base fetches at least.
  func readRecords(
    from lower: [UInt8], to upper: [UInt8]?, limit: Int, into records: inout [DigestRecord], leastPage: Int,
    over base: (_ lower: [UInt8], _ upper: [UInt8]?, _ limit: Int, inout [DigestRecord]) throws -> Void
  ) throws {
    var room = limit
    var start: [UInt8]? = lower
    while room > 0, let lower = start {
      let size = max(room, leastPage)
      var below: [DigestRecord] = []
      try base(lower, upper, size, &below)
      // Both sides are complete only up to the end of the first page that is full.
      start = below.count < size ? nil : below.last.map { $0.key + [0] }
      let changes = try self.changes(from: lower, to: start ?? upper, limit: size)
      if changes.count == size, let last = changes.last {
        start = last.key + [0]
        below.removeAll { KeyOrder.precedes(last.key, $0.key) }
      }
      let merged = Self.merge(changes, over: below).prefix(room)
      records += merged
      room -= merged.count
    }
  }

  private static func merge(_ changes: [Change], over below: [DigestRecord]) -> [DigestRecord] {
    var merged: [DigestRecord] = []
    var rest = below[...]
    for change in changes {
      while let next = rest.first, !KeyOrder.precedes(change.key, next.key) {
        if next.key != change.key { merged.append(next) }
        rest.removeFirst()
      }
      if let record = change.record { merged.append(record) }
    }
    return merged + rest
  }
}
