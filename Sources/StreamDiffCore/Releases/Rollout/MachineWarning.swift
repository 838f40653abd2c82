/// Something in a machine's DEST that its operator should know. It changes no state of the machine.
package struct MachineWarning: Hashable, Sendable {
  package enum Kind: String, CaseIterable, Sendable {
    /// The latest switch could not carry some files, such as edits. The machine keeps them.
    case leftBehind = "left_behind"
    /// The machine has deleted files that `.streamdiffholds` gives up.
    case deleted
    case excludedDatabase = "excluded_database"
    case editedTree = "edited_tree"
    /// The version has files at a shared path.
    case hiddenFiles = "hidden_files"
    /// The paths that the application has added, and that each switch carries. A status lists them, but not as a warning.
    case applicationFiles = "application_files"
  }

  package static let maximumPaths: Int = 5
  /// For all paths of one warning together.
  package static let pathBytes: Int = 256

  package let kind: Kind
  package private(set) var paths: [String] = []
  /// Whether `paths` leaves some out.
  package private(set) var hasMore: Bool

  /// Takes the first paths that fit the limits.
  package init(_ kind: Kind, paths all: [String], hasMore: Bool = false) {
    self.kind = kind
    var freeBytes = Self.pathBytes
    for path in all.prefix(Self.maximumPaths) where path.utf8.count <= freeBytes {
      paths.append(path)
      freeBytes -= path.utf8.count
    }
    self.hasMore = hasMore || paths.count < all.count
  }

  /// - Returns: `nil` without files.
  package init?(_ kind: Kind, files: [[UInt8]]) {
    guard !files.isEmpty else { return nil }
    let paths = files.prefix(Self.maximumPaths + 1).map { file in
      let text = MachineReport.fit(file, into: Self.pathBytes / 2)
      return text == printable(file) ? text : text + "…"
    }
    self.init(kind, paths: paths)
  }

  /// - Parameter machines: such as "web-1 and web-2".
  package func text(on machines: String) -> String {
    let list = paths.joined(separator: ", ") + (hasMore ? " and more" : "")
    switch kind {
    case .applicationFiles: return "the application's own files on \(machines): \(list)"
    case .leftBehind:
      return "the latest switch could not carry these files on \(machines): \(list). "
        + "They are in the former tree, or in DEST/set-aside"
    case .deleted:
      return "files that no version has were deleted on \(machines): \(list). The machine's log names each"
    case .excludedDatabase:
      return
        "an excluded SQLite database holds the next release, and can block a rollback, on \(machines): \(list). "
        + "Give --shared PATH instead of --exclude"
    case .hiddenFiles:
      return
        "a shared path hides files of the version on \(machines): \(list). They never arrive there: share only the "
        + "paths that the application writes, or leave these files out of the release"
    case .editedTree:
      return "a rollback could not repair edited files on \(machines): \(list). "
        + "Give --shared PATH or --exclude for files that the application writes"
    }
  }
}

/// One kind of warning, for all machines that report it.
package struct FleetWarning: Hashable, Sendable {
  private static let listedNames: Int = 3

  /// Has the most common paths.
  package let warning: MachineWarning
  package let machines: Int
  /// The labels of the first machines.
  package let names: [String]

  package init(_ warning: MachineWarning, machines: Int, names: [String]) {
    self.warning = warning
    self.machines = machines
    self.names = names
  }

  /// - Returns: `nil` if no machine reports this kind.
  init?(_ kind: MachineWarning.Kind, in reports: [MachineReport]) {
    var labels: [String] = []
    var hasMore = false
    // A machine lists its most important path first.
    var scores: [String: Int] = [:]
    for report in reports {
      guard let warning = report.warnings.first(where: { $0.kind == kind }) else { continue }
      labels.append(report.label)
      hasMore = hasMore || warning.hasMore
      for (rank, path) in warning.paths.enumerated() {
        scores[path, default: 0] += MachineWarning.maximumPaths - rank
      }
    }
    guard !labels.isEmpty else { return nil }
    let paths = scores.sorted { (-$0.value, $0.key) < (-$1.value, $1.key) }.map(\.key)
    self.init(
      MachineWarning(kind, paths: paths, hasMore: hasMore), machines: labels.count,
      names: Array(labels.sorted().prefix(Self.listedNames)))
  }

  var text: String {
    let others = machines > names.count ? " and \(machines - names.count) more" : ""
    let text = warning.text(on: names.joined(separator: ", ") + others)
    // Unicode's direction controls would let a path reverse the rest of the line.
    return String(String.UnicodeScalarView(text.unicodeScalars.filter { !$0.properties.isBidiControl }))
  }
}
