import StreamDiffCore

/// Checks that a `DeadlineIndex` and its keyspace agree. Their entries must already have passed their own inspection.
struct DeadlineInspection {
  let reads: any EngineReads
  let keyspace: KeyspaceRecord
  let index: DeadlineIndex
  let findings: Findings

  /// - Parameter queued: the number of entries in `index.expiries`.
  func run(queued: Int) throws(StorageError) {
    let source = EngineEntries(reads: reads)
    var scanner = EntryScanner(reads, index.deadlines)
    var matched = 0
    try scanner.seek([])
    while let key = scanner.key.map(Array.init) {
      if let deadline = KeyDeadline(bytes: Array(try scanner.value())) {
        let expiry = DeadlineIndex.expiry(of: key, at: deadline)
        if try source.value(of: expiry.key, in: index.expiries) == expiry.value {
          matched += 1
        } else {
          report("the key has the deadline \(deadline), but is not queued to expire", key: key)
        }
      } else {
        report("the key has an invalid deadline", key: key)
      }
      if try source.valueBytes(of: key, in: keyspace) == nil {
        report("the key has a deadline, but no value", key: key)
      }
      try scanner.next()
    }
    if queued > matched {
      report("entries that are queued to expire without that deadline: \(queued - matched)")
    }
  }

  private func report(_ detail: String, key: [UInt8]? = nil) {
    findings.add(Finding(.damage, path: reads.path, keyspace: keyspace.name.description, key: key, detail))
  }
}

extension StateInspection.Summary {
  /// Checks the keyspaces that have deadlines.
  func inspectDeadlines(_ reads: any EngineReads, findings: Findings) {
    guard isSystemComplete else { return }
    let byName = Dictionary(keyspaces.map { ($0.record.name, $0) }) { first, _ in first }
    var orphans = Set(byName.keys.filter { $0.isHidden && $0.historyOwner == nil })
    for keyspace in keyspaces where keyspace.record.kind == .plain {
      let name = keyspace.record.name
      guard let deadlines = byName[name.deadlines], let expiries = byName[name.expiries],
        byName[name.history] == nil
      else { continue }
      orphans.subtract([name.deadlines, name.expiries])
      guard keyspace.position != nil, deadlines.position != nil, let queued = expiries.position?.entries
      else {
        continue
      }
      let index = DeadlineIndex(of: name, deadlines: deadlines.record, expiries: expiries.record)
      do throws(StorageError) {
        try DeadlineInspection(reads: reads, keyspace: keyspace.record, index: index, findings: findings)
          .run(queued: queued)
      } catch {
        findings.addOnce(error)
      }
    }
    for name in orphans.sorted() {
      findings.add(
        Finding(.damage, path: reads.path, "keyspace \(name) belongs to no keyspace that can have deadlines"))
    }
  }
}
