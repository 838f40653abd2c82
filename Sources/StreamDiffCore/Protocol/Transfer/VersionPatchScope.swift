/// Decides what a push patches if its base is not the receiver's content, but may be an earlier version that the receiver retains.
///
/// The receiver takes the chosen paths from that version, and applies the patch to them. It keeps its other paths, so that an
/// old base never sends again what has arrived since.
package struct VersionPatchScope: Sendable {
  package struct Choice: Sendable {
    /// The paths that the receiver is to have as the base has them. The caller fills in the base's fingerprints.
    package var restored: [PatchFootprint.Entry] = []
    /// The paths that the patch leaves out.
    package var omitted: Set<[UInt8]> = []
    /// What restoring and patching change at the receiver. `before` tells only whether it has the path.
    package var changes: PatchFootprint = PatchFootprint([])
    var renames: [[UInt8]: [UInt8]] = [:]
    /// Whether the patch may find content in files that stay.
    var hasOtherBase: Bool = false

    /// Leaves some paths to a `Restoration`, which makes the patch worth sending however little else it has.
    package mutating func leave(_ paths: Set<[UInt8]>) {
      restored.removeAll { paths.contains($0.path) }
      omitted.formUnion(paths)
      hasOtherBase = true
    }

    /// Leaves out what the receiver has in none of its versions, and the new names of such files.
    /// - Returns: `nil` if the rest is not worth a patch.
    package func limited(to held: Set<PatchFootprint.Entry>) -> Choice? {
      let lacking = Set(restored.lazy.filter { !held.contains($0) }.map(\.path))
      guard !lacking.isEmpty else { return self }
      guard PatchFootprint(restored).oldBytes(omitting: lacking) >= PatchFootprint.leastBytes || hasOtherBase
      else { return nil }
      var choice = self
      choice.omitted.formUnion(lacking.union(renames.filter { lacking.contains($0.value) }.keys))
      return changes.entries.contains { !$0.isDeleted && !choice.omitted.contains($0.path) } ? choice : nil
    }
  }

  /// The largest doubtful files get an estimate each, and the others share one.
  private static let estimatedFiles: Int = 4

  package let kind: KeyspaceKind
  /// For each path at which the receiver differs from the source, the new values that a comparison would bring.
  private var comparedBytes: [[UInt8]: Int] = [:]
  private var records: [PatchFootprint.Entry] = []
  private var totalBytes: Int = 0

  package init(kind: KeyspaceKind) { self.kind = kind }

  /// Takes the operations that a comparison of the source with the receiver has planned.
  package mutating func add(_ operations: [PlannedOperation]) {
    for operation in operations where comparedBytes.count <= PatchFootprint.maximumEntries {
      let bytes =
        if case .put(let valueBytes) = operation.change { operation.key.count + valueBytes } else { 0 }
      totalBytes += bytes
      guard kind == .directory else { continue }
      let path = Array(ContentID.path(of: operation.key))
      comparedBytes[path, default: 0] += bytes
      guard operation.key.count == path.count + 1 else { continue }
      records.append(
        PatchFootprint.Entry(
          path: path, before: operation.expectation == .absent ? nil : 0,
          isDeleted: operation.change == .delete))
    }
  }

  /// Chooses for a plain keyspace, which takes the whole version or nothing.
  /// - Parameter estimate: the size of the patch.
  package func chooseWhole(putBytes: Int, estimate: () throws -> Int) rethrows -> Choice? {
    guard totalBytes > 0, try !Self.isDoubtful(putBytes, beside: totalBytes) || estimate() <= totalBytes / 2
    else { return nil }
    return Choice()
  }

  /// - Parameters:
  ///   - footprint: that of the change from the base to the source.
  ///   - putBytes: the new values of that change, by path.
  ///   - renames: for each new name whose content the receiver has, the name under which it has it.
  ///   - estimate: the size of the patch without some paths.
  /// - Returns: `nil` if the comparison should bring everything.
  package func choose(
    in footprint: PatchFootprint, putBytes: [[UInt8]: Int], renames: [[UInt8]: [UInt8]],
    excluding isExcluded: ([UInt8]) -> Bool, estimate: (_ omitted: Set<[UInt8]>) throws -> Int
  ) rethrows -> Choice? {
    guard comparedBytes.count <= PatchFootprint.maximumEntries else { return nil }
    // A file that both the source and the receiver have dropped may still be the old version of a new one.
    let dropped = Set(
      footprint.entries.filter { $0.isDeleted && $0.oldBytes > 0 && !isExcluded($0.path) }.map(\.path))
    let changed = Set(footprint.entries.map(\.path))
    let compared = try cheaperToCompare(putBytes: putBytes, renames: renames) {
      try estimate(changed.subtracting(dropped).subtracting($0))
    }
    // The comparison takes the content of a renamed file from its old name, which must stay until then.
    let restored = dropped.union(comparedBytes.keys).subtracting(
      compared + compared.compactMap { renames[$0] })
    let changes = records.filter { restored.contains($0.path) }.sorted { KeyOrder.precedes($0.path, $1.path) }
    guard changes.contains(where: { !$0.isDeleted }) else { return nil }
    return Choice(
      restored: restored.sorted { KeyOrder.precedes($0, $1) }.map {
        PatchFootprint.Entry(path: $0, before: nil)
      },
      omitted: changed.subtracting(restored), changes: PatchFootprint(changes), renames: renames,
      hasOtherBase: !footprint.unchanged.isEmpty)
  }

  /// The files of which the receiver has a much closer version than the base, unless their patch is small all the same.
  private func cheaperToCompare(
    putBytes: [[UInt8]: Int], renames: [[UInt8]: [UInt8]], estimate: ([[UInt8]]) throws -> Int
  )
    rethrows -> [[UInt8]]
  {
    func cost(_ path: [UInt8]) -> Int { comparedBytes[path, default: 0] / (renames[path] == nil ? 1 : 4) }
    let doubtful = putBytes.filter {
      comparedBytes[$0.key] != nil && Self.isDoubtful($0.value, beside: cost($0.key))
    }
    .sorted { $0.value > $1.value }.map(\.key)
    let groups =
      doubtful.prefix(Self.estimatedFiles).map { [$0] } + [Array(doubtful.dropFirst(Self.estimatedFiles))]
    return try groups.filter { try !$0.isEmpty && estimate($0) > $0.map(cost).reduce(0, +) / 2 }.flatMap(
      \.self)
  }

  private static func isDoubtful(_ putBytes: Int, beside comparedBytes: Int) -> Bool {
    putBytes > comparedBytes + comparedBytes / 2 + FastCDC.average
  }
}
