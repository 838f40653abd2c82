import StreamDiffCore

/// Checks one keyspace: each value against its complete digest, that entries and digest records match one to one,
/// stored Merkle leaves against digest records, and the leaves' bounds against the tree that the records define. Of a part of a
/// keyspace, it checks all but the last.
struct KeyspaceInspection: ~Copyable {
  private let reads: any EngineReads
  private let record: KeyspaceRecord
  private let findings: Findings
  private let meter: InspectionMeter
  private var visitor: StateInspection.EntryVisitor?
  private let range: KeyRange
  private let entries: AreaReader
  private let digests: AreaReader
  private var entryCount = 0

  private var unchecked = EntryDigestQueue<StoredDigest>()
  /// The findings about long old values in a history, by their entry digests. Only undo records know their files.
  private var oldValues: [Digest: Finding] = [:]
  private var builder = MerkleTreeBuilder()
  /// Whether every digest record of the keyspace is read, so that the tree built from them is valid.
  private var hasAllDigests = true

  private var leaves: [MerkleTree.LeafRecord] = []
  private var hasAllLeaves = true
  private var audit = MerkleLeafAudit()
  /// Index of the leaf under audit.
  private var leaf = 0
  /// Whether some records of the leaf under audit could not be read.
  private var isLeafUnknown = false
  /// Whether records right before the next one could not be read.
  private var isAfterGap = false
  private var areLeavesValid = true

  /// Consecutive failed reads before the rest of a keyspace is skipped: each costs a block read.
  private static let maximumFailures = 100_000

  init(
    _ reads: any EngineReads, _ record: KeyspaceRecord, findings: Findings, meter: InspectionMeter,
    visitor: StateInspection.EntryVisitor? = nil
  ) {
    self.init(reads, record, .all, leaves: [], findings: findings, meter: meter)
    self.visitor = visitor
    hasAllDigests = true
    readLeaves()
    meter.expect(UInt64(leaves.reduce(0) { $0 + $1.bytes }))
  }

  /// - Parameters:
  ///   - range: the part to check.
  ///   - leaves: those that cover it. It has every entry of those that are clean.
  init(
    _ reads: any EngineReads, _ record: KeyspaceRecord, _ range: KeyRange, leaves: [MerkleTree.LeafRecord],
    findings: Findings, meter: InspectionMeter
  ) {
    (self.reads, self.record, self.findings, self.meter) = (reads, record, findings, meter)
    (self.range, self.leaves, hasAllDigests) = (range, leaves, false)
    entries = AreaReader(reads, .entries, record.id, below: range.upper, findings: findings)
    digests = AreaReader(reads, .digests, record.id, below: range.upper, findings: findings)
  }

  /// - Returns: how many entries a part has.
  consuming func runPart() -> Int {
    compare()
    while leaf < leaves.count { closeLeaf() }
    return entryCount
  }

  /// - Returns: the position that the digest records define; `nil` if some could not be read.
  consuming func run() -> KeyspacePosition? {
    compare()
    while hasAllLeaves, leaf < leaves.count { closeLeaf() }
    guard hasAllDigests else { return nil }
    let tree = builder.finish()
    if hasAllLeaves, areLeavesValid {
      Self.check(leaves, against: tree, of: record, in: reads, findings: findings)
    }
    return KeyspacePosition(root: tree.root, entries: tree.count, bytes: tree.bytes)
  }

  // MARK: Entries and digest records

  private mutating func compare() {
    defer {
      checkQueuedEntries()
      findings.add(oldValues: oldValues, in: record, reads)
    }
    entries.seek(range.lower)
    digests.seek(range.lower)
    var nextLeaf = 0
    var failures = 0
    while true {
      if digests.position == .failed { skipDigests() }
      switch (digests.position, entries.position) {
      case (.record, .record):
        failures = 0
        let order = KeyOrder.compare(digests.key, entries.key)
        if order == 0 { checkEntry() }
        if order < 0 { damage(digests.key, "its value is missing") }
        if order > 0 { damage(entries.key, "its digest record is missing") }
        if order >= 0 { nextEntry() }
        if order <= 0 { nextDigest() }
      case (.record, .end):
        damage(digests.key, "its value is missing")
        nextDigest()
      case (.end, .record):
        damage(entries.key, "its digest record is missing")
        nextEntry()
      case (.record, .failed):
        entries.seek(Array(digests.key))
        if entries.position == .failed { nextDigest() }
        failures += 1
      case (.failed, .record):
        digests.seek(Array(entries.key))
        if digests.position == .failed { nextEntry() }
        failures += 1
      case (.failed, .failed):
        // Neither reader has a key to continue from: the next leaf's lower bound is one.
        nextLeaf = max(nextLeaf, leaf) + 1
        guard nextLeaf < leaves.count else { return }
        let lower = leaves[nextLeaf].lower
        entries.seek(lower)
        digests.seek(lower)
      case (.end, .end), (.end, .failed), (.failed, .end): return
      }
      guard failures < Self.maximumFailures else {
        skipDigests()
        findings.add(
          Finding(
            .damage, path: reads.path, keyspace: record.name.description,
            "\(failures) reads in a row failed: the rest of this keyspace was not checked"))
        return
      }
    }
  }

  /// Queues the entry that both readers are at for its check.
  private mutating func checkEntry() {
    let stored = entries.value
    guard let record = StoredDigest(digests.value) else { return }  // `nextDigest` reports it
    guard record.place == nil || reads is PackedReads else {
      return damage(entries.key, "its digest record names a pack, and the state has none")
    }
    if stored.isEmpty, let failure = entries.failure {
      checkQueuedEntries()
      guard failure.isPackDamage else { return findings.addOnce(failure) }
      if self.record.name.historyOwner != nil, let digest = HistoryKey.digest(ofValueAt: Array(entries.key)) {
        guard oldValues.count < Findings.kept else { return findings.addOnce(failure) }
        return oldValues[digest] = Finding(failure)
      }
      return findings.addOnce(failure, toFileOf: entries.key, in: self.record.name)
    }
    guard stored.count >= StoredEntry.checkBytes else {
      return damage(entries.key, "its record has \(stored.count) bytes, too few for its checksum")
    }
    unchecked.add(key: entries.key, stored: stored, record)
    if unchecked.isFull { checkQueuedEntries() }
  }

  private mutating func checkQueuedEntries() {
    var old: [(Digest, Finding)] = []
    defer { oldValues.merge(old) { first, _ in first } }
    let keepsOld = record.name.historyOwner != nil && oldValues.count < Findings.kept
    unchecked.drain { [findings, visitor, path = reads.path, record] entry in
      if let detail = entry.damage {
        let key = Array(entry.key)
        var finding = Finding(.damage, path: path, keyspace: record.name.description, key: key, detail)
        if record.kind == .directory { finding.file = DamagedFile(keyspace: record.name, key: key) }
        if keepsOld, let digest = HistoryKey.digest(ofValueAt: key) { return old.append((digest, finding)) }
        findings.add(finding)
      } else if let visitor {
        entry.key.withSpan { key in entry.value.withSpan { visitor(key, $0) } }
      }
    }
  }

  private mutating func nextEntry() {
    entryCount += 1
    meter.advance(entries.key.count + max(0, entries.value.count - StoredEntry.checkBytes))
    entries.next()
  }

  private mutating func nextDigest() {
    let key = digests.key
    if let stored = StoredDigest(digests.value) {
      if hasAllLeaves { moveLeaf(to: key) }
      key.withSpan { span in
        audit.add(key: span, digest: stored.digest, valueBytes: stored.valueBytes)
        if hasAllDigests { builder.append(key: span, digest: stored.digest, valueBytes: stored.valueBytes) }
      }
    } else {
      damage(key, "its digest record has \(digests.value.count) bytes instead of \(StoredDigest.byteCount)")
      skipDigests()
    }
    digests.next()
  }

  private mutating func skipDigests() {
    hasAllDigests = false
    (isAfterGap, isLeafUnknown) = (true, true)
  }

  private mutating func damage(_ key: UnsafeRawBufferPointer, _ detail: String) {
    damage(Array(key), detail)
  }

  private mutating func damage(_ key: [UInt8], _ detail: String) {
    checkQueuedEntries()  // keeps the findings in the order of their keys
    findings.add(
      Finding(.damage, path: reads.path, keyspace: record.name.description, key: key, detail))
  }

  // MARK: Leaves

  private mutating func readLeaves() {
    let reader = AreaReader(reads, .leaves, record.id, findings: findings)
    reader.seek([])
    while reader.position == .record {
      let lower = Array(reader.key)
      let leaf = reader.value.withSpan { MerkleTree.LeafRecord(lower: lower, encoded: $0) }
      if let leaf, !leaves.isEmpty || lower.isEmpty {
        leaves.append(leaf)
      } else {
        damage(
          lower,
          leaf == nil
            ? "not a valid Merkle leaf"
            : "the first Merkle leaf begins here, not at the start of the keyspace")
        hasAllLeaves = false
      }
      reader.next()
    }
    if reader.position == .failed { hasAllLeaves = false }
  }

  /// Finishes the audit of the leaves that end before `key`.
  private mutating func moveLeaf(to key: UnsafeRawBufferPointer) {
    while leaf + 1 < leaves.count,
      leaves[leaf + 1].lower.withBytes({ KeyOrder.compare($0, key) }) <= 0
    {
      closeLeaf()
      isLeafUnknown = isAfterGap
    }
    isAfterGap = false
  }

  private mutating func closeLeaf() {
    let closed = leaves[leaf]
    if isLeafUnknown || closed.isDirty {
      // Not all its records were read, or it is marked as outdated.
    } else if let difference = audit.difference(from: closed) {
      damage(closed.lower, "the Merkle leaf from here on: \(difference)")
      areLeavesValid = false
    }
    audit.begin()
    isLeafUnknown = isAfterGap
    leaf += 1
  }

  /// Checks the bounds of the leaves and the root. All clean leaves match their records.
  private static func check(
    _ leaves: [MerkleTree.LeafRecord], against tree: borrowing MerkleTree, of record: KeyspaceRecord,
    in reads: any EngineReads, findings: Findings
  ) {
    func damage(_ key: [UInt8]?, _ detail: String) {
      findings.add(
        Finding(.damage, path: reads.path, keyspace: record.name.description, key: key, detail))
    }
    if leaves.contains(where: \.isDirty) {
      var stored = MerkleTree(leaves: leaves)
      var cursor = DigestCursor(
        reads.iterator(in: .digests, record.id), keyspace: record.id, path: reads.path)
      do throws(StorageError) {
        _ = try stored.refresh(reading: &cursor)
        if stored.root != tree.root {
          damage(nil, "the stored Merkle tree gives root \(stored.root), its records give \(tree.root)")
        }
      } catch {
        findings.addOnce(error.located)
      }
      return
    }
    guard !leaves.isEmpty else {
      // The audit of leaves cannot find this.
      if tree.count > 0 { damage(nil, "it has \(tree.count) entries and no Merkle leaf") }
      return
    }
    var remaining = leaves[...]
    tree.forEachLeaf { leaf in
      guard let first = remaining.first, first.lower == leaf.lower else {
        if !remaining.isEmpty { damage(leaf.lower, "a Merkle leaf should begin here and does not") }
        remaining = []
        return
      }
      remaining.removeFirst()
    }
    if let extra = remaining.first { damage(extra.lower, "a Merkle leaf begins here and should not") }
  }
}

/// Walks one area of a keyspace and can continue after blocks that cannot be read. Adds each failure to the findings
/// once, with the file and offset that RocksDB names.
private final class AreaReader {
  enum Position {
    case record
    /// No record follows in this area.
    case end
    /// The next record cannot be read; `seek` may find a later one.
    case failed
  }

  private(set) var position = Position.end
  private let iterator: any EngineIterator
  private let area: StoreKey.Area
  private let keyspace: UInt32
  /// Where it ends; `nil`: with the area.
  private let upper: [UInt8]?
  private let findings: Findings
  private var buffer: StoreKeyBuffer

  init(
    _ reads: any EngineReads, _ area: StoreKey.Area, _ keyspace: UInt32, below upper: [UInt8]? = nil,
    findings: Findings
  ) {
    iterator = reads.iterator(in: area, keyspace)
    (self.area, self.keyspace, self.upper, self.findings) = (area, keyspace, upper, findings)
    buffer = StoreKeyBuffer(area, keyspace)
  }

  /// The record's key; invalid after the next move.
  var key: UnsafeRawBufferPointer {
    guard position == .record, let key = iterator.key.withinArea(area, keyspace) else {
      preconditionFailure("no record here")
    }
    return key
  }

  /// The record's value; invalid after the next move.
  var value: UnsafeRawBufferPointer { iterator.value }

  /// Why the value is empty, if a pack could not supply it.
  var failure: StorageError? {
    do throws(StorageError) { try iterator.check() } catch { return error }
    return nil
  }

  func seek(_ key: [UInt8]) {
    key.withBytes { buffer.with($0) { iterator.seek($0) } }
    settle()
  }

  func next() {
    iterator.next()
    settle()
  }

  private func isBelowEnd(_ key: UnsafeRawBufferPointer) -> Bool {
    upper?.withBytes { KeyOrder.compare(key, $0) < 0 } ?? true
  }

  private func settle() {
    if iterator.isValid {
      position = iterator.key.withinArea(area, keyspace).map(isBelowEnd) == true ? .record : .end
      return
    }
    do throws(StorageError) {
      try iterator.check()
      position = .end
    } catch {
      findings.addOnce(error.located)
      position = .failed
    }
  }
}
