/// The deletion guard's verdict on a `ChangePlan`: the removals that a transfer may make. The side that runs the guard deletes
/// nothing without one. It never travels.
///
/// A transfer may make its changes in several rounds, and a round may have the old name of a renamed file without the new one.
/// The guard therefore judges a later round only by its removals outside the clearance.
package struct Clearance: Sendable {
  /// For a transfer whose guard is off, or whose receiver is empty.
  package static let unlimited: Clearance = Clearance(target: nil, coversAllPaths: true)

  private var target: ChangePlan.Target?
  /// The removals that count towards the limit.
  private var counted: ChangePlan.Removals = ChangePlan.Removals()
  /// The removals that do not count, as long as the target stays the same.
  private var excused: Set<Int> = []
  private var coversAllPaths: Bool
  /// Whether the guard would have refused the plan, had the target not come from a trusted publisher.
  package private(set) var isTrusted: Bool = false

  private init(target: ChangePlan.Target?, coversAllPaths: Bool = false) {
    self.target = target
    self.coversAllPaths = coversAllPaths
  }

  /// Judges a plan. Together with the earlier rounds, it may remove at most half of the files, and half of the records.
  /// - Parameter earlier: the verdict on the earlier rounds of the same transfer.
  package init(judging plan: ChangePlan, after earlier: Clearance? = nil) throws(DeletionRefusal) {
    self = earlier?.towards(plan.target) ?? Clearance(target: plan.target)
    guard !coversAllPaths else { return }
    if plan.isTargetOneFile, isExceeded(by: plan), !plan.replacesOnlyFile {
      let count = plan.removedFiles
      throw DeletionRefusal(count: count, total: plan.heldFiles ?? count, unit: .files, isTargetOneFile: true)
    }
    excused.formUnion(plan.excused)
    var removals = plan.removals.subtracting(excused)
    guard !removals.subtracting(counted).isEmpty else { return }
    // What an earlier round has counted, and this one does not plan again, was there and is gone.
    let gone = counted.subtracting(removals)
    let heldFiles = plan.heldFiles.map { $0 + gone.files.count }
    let unit: DeletionRefusal.Unit = plan.isDirectory ? .files : .entries
    if plan.isTargetEmpty {
      throw DeletionRefusal(
        count: removals.files.count, total: plan.heldFiles ?? 0, unit: unit, isTargetEmpty: true)
    }
    removals.formUnion(gone)
    if let heldFiles {
      try DeletionRefusal.check(removals.files.count, of: heldFiles, unit, earlier: counted.files.count)
    }
    if plan.isDirectory {
      // A directory holds no content of its own.
      let directories = removals.directories.count
      let heldRecords = plan.heldRecords + gone.records - directories
      guard 2 * (removals.records - directories) <= max(0, heldRecords) else {
        throw DeletionRefusal(
          count: removals.files.count, total: heldFiles ?? 0, unit: .files, isBySize: true,
          earlier: counted.files.count)
      }
    }
    counted = removals
  }

  /// Passes a plan whose target has passed its publisher's guard already.
  package init(trusting plan: ChangePlan) {
    self.init(target: plan.target)
    excused = plan.removals.files.union(plan.removals.directories)
    isTrusted = true
  }

  /// This verdict on a deployment's current tree, as one on the unfinished tree that will replace it. Nothing in that tree
  /// needs protection.
  package var forScratchTree: Clearance {
    var clearance = self
    clearance.coversAllPaths = true
    return clearance
  }

  package func covers(_ path: ArraySlice<UInt8>) -> Bool { excuses(path) || counted.contains(path.hashValue) }

  /// Whether the removal of a path has passed without counting.
  package func excuses(_ path: ArraySlice<UInt8>) -> Bool {
    coversAllPaths || excused.contains(path.hashValue)
  }

  /// Whether a plan has a removal that this verdict does not cover.
  package func isExceeded(by plan: ChangePlan) -> Bool {
    !coversAllPaths && !plan.removals.subtracting(excused).subtracting(counted).isEmpty
  }

  /// What remains of this verdict if the source now has `other`. That content may lack the new names and successors, and may
  /// come from another publisher.
  package func towards(_ other: ChangePlan.Target?) -> Clearance {
    guard !holds(for: other) else { return self }
    var rest = Clearance(target: other)
    rest.counted = counted
    return rest
  }

  /// Whether the transfer needs a new plan for `other`, because counting its removals cannot replace this verdict.
  package func needsRenewal(for other: ChangePlan.Target) -> Bool {
    (isTrusted || coversAllPaths) && !holds(for: other)
  }

  private func holds(for other: ChangePlan.Target?) -> Bool {
    guard let target else { return other == nil || coversAllPaths }
    return other.map(target.matches) ?? false
  }
}

/// Why the deletion guard refuses a transfer.
package struct DeletionRefusal: Error, Hashable, Sendable {
  package enum Unit: String, Sendable {
    case files
    case entries
    case lines
  }

  package let count: Int
  /// 0 if a comparison was still counting.
  package let total: Int
  package let unit: Unit
  var isTargetEmpty: Bool = false
  var isTargetOneFile: Bool = false
  /// Whether the size of the files exceeds the limit, and not their number.
  var isBySize: Bool = false
  /// How many of `count` have passed in earlier rounds.
  var earlier: Int = 0

  /// Refuses to delete more than half.
  package static func check(_ count: Int, of total: Int, _ unit: Unit, earlier: Int = 0)
    throws(DeletionRefusal)
  {
    if 2 * count > total { throw DeletionRefusal(count: count, total: total, unit: unit, earlier: earlier) }
  }

  /// - Parameters:
  ///   - source: what the receiver becomes equal to.
  ///   - state: what the transfer has done already, if the counts do not tell.
  package func message(source: String, state: String? = nil) -> String {
    let share = total > 0 || !isBySize ? "\(count) of the \(total)" : "at least \(count)"
    let loss = "this would delete \(share) \(unit.rawValue) there"
    let done = state ?? (earlier == 0 ? "nothing has been changed" : "\(earlier) have been deleted before")
    if isTargetOneFile {
      let lost = count == 0 ? "this would delete the directories there" : loss
      return
        "\(source) is one file, which may replace only a single file of a similar name and size: \(lost); \(done)"
    }
    if isBySize { return "\(loss), which by size is more than half; \(done)" }
    return isTargetEmpty ? "\(source) is empty: \(loss); \(done)" : "\(loss), more than half; \(done)"
  }
}
