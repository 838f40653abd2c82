/// A member's copies of the reports that the other members have received. Each of those has a table with the usual limits.
package struct ReportCopies: Sendable {
  private struct Mirror {
    var table: ReportTable = ReportTable()
    /// The latest process of the member.
    var source: UInt64 = 0
    /// Whether the member has sent its whole table, and acknowledges reports only with a majority.
    var isWhole: Bool = false
  }

  private var mirrors: [DirectoryID: Mirror] = [:]
  /// The changes beside those of the present tables.
  private var otherChanges: Int = 0

  package var count: Int { mirrors.values.reduce(0) { $0 + $1.table.count } }
  /// Rises with each change that is more than a repetition.
  package var changes: Int { mirrors.values.reduce(otherChanges) { $0 + $1.table.changes } }
  /// Differs after each report that is more than a repetition, even if no lasting part has changed.
  package var position: Int { mirrors.values.reduce(0) { $0 + $1.table.position } }
  package var received: Int { mirrors.values.reduce(0) { $0 + $1.table.received } }

  /// The members for which these copies count towards a majority.
  var mirrored: Set<DirectoryID> { Set(mirrors.filter(\.value.isWhole).keys) }

  func reports(of machine: MachineKey, now: Duration) -> [HeldReport] {
    mirrors.values.compactMap { $0.table[machine]?.held(from: machine.identity, now: now) }
  }

  mutating func add(_ reports: [ReportBatch.Report], of batch: ReportBatch, now: Duration) {
    // While the mirror is out of the dictionary, changing it makes no copy.
    var mirror = mirrors.removeValue(forKey: batch.directory) ?? Mirror()
    mirror.source = batch.source
    for report in reports {
      mirror.table.adopt(report.held, in: report.keyspace, source: batch.source, now: now)
    }
    mirrors[batch.directory] = mirror
    if batch.standing != .partial { setWhole(batch.standing == .whole, for: batch.directory) }
  }

  private mutating func setWhole(_ isWhole: Bool, for directory: DirectoryID) {
    guard mirrors[directory]?.isWhole == !isWhole else { return }
    mirrors[directory]?.isWhole = isWhole
    otherChanges += 1
  }

  mutating func remove(_ machine: MachineKey, now: Duration, if isRemoved: (HeldReport) -> Bool) {
    for directory in Array(mirrors.keys) {
      mirrors[directory]?.table.remove(machine, now: now, if: isRemoved)
    }
  }

  /// Removes the copies of those that are no longer members.
  /// - Returns: these copies.
  mutating func release(keeping members: Set<DirectoryID>, now: Duration) -> [ReportBatch.Report] {
    var released: [ReportBatch.Report] = []
    for (directory, mirror) in mirrors where !members.contains(directory) {
      mirror.table.forEach(in: nil, now: now) { released.append(.init($0.held, in: $0.keyspace)) }
      otherChanges += mirror.table.changes + 1
      mirrors[directory] = nil
    }
    return released
  }

  /// Adds the copies to `answer`, except those from `sources`.
  func add(
    to answer: inout MemberReports, in keyspace: KeyspaceName?, except sources: [UInt64], now: Duration
  ) {
    for mirror in mirrors.values {
      mirror.table.forEach(in: keyspace, except: sources, now: now) {
        answer.copies[$0.keyspace, default: []].append($0.held)
      }
      if !sources.contains(mirror.source) {
        answer.refusals.formUnion(mirror.table.refusals(in: keyspace, now: now))
      }
    }
  }

  /// The batches from which `ReportLedger.reload` builds these copies again.
  package func batches(now: Duration) -> [ReportBatch] {
    mirrors.flatMap { directory, mirror in
      var bySource: [UInt64: [ReportBatch.Report]] = [:]
      mirror.table.forEach(in: nil, now: now) {
        bySource[$0.source, default: []].append(.init($0.held, in: $0.keyspace))
      }
      let pages = bySource.flatMap { source, reports in
        reports.pages(of: RolloutLimits.batchReports).map { page in
          var batch = ReportBatch(from: directory, source: source)
          batch.reports = page
          return batch
        }
      }
      var last = ReportBatch(from: directory, source: mirror.source)
      last.standing = mirror.isWhole ? .whole : .alone
      return pages + [last]
    }
  }
}

extension Array {
  /// Consecutive parts of at most `size` elements, for one message each.
  package func pages(of size: Int) -> [[Element]] {
    stride(from: 0, to: count, by: size).map { Array(self[$0...].prefix(size)) }
  }
}
