import StreamDiffCore

/// A file that a program has written to a deployed tree.
package struct ApplicationFile: Hashable, Sendable {
  /// Within its tree.
  package let path: [UInt8]
  package let space: DiskAmount
  /// Seconds since 1970.
  package let modified: Int
  /// The path of the SQLite database that it is, or whose journal it is.
  package var database: [UInt8]?
  /// Whether a machine may delete it unasked, unless it belongs to a database.
  package var isExpendable: Bool = false

  /// - Parameter bytes: those that are allocated.
  package init(_ path: [UInt8], bytes: Int, modified: Int = 0) {
    self.path = path
    space = DiskAmount(bytes: bytes, inodes: 1)
    self.modified = modified
  }

  package init(database: [UInt8]) {
    self.init(database, bytes: 0)
    self.database = database
  }
}

/// Why the application's files keep a machine from a release, and which lines of `HoldLifts` end that.
///
/// The readers of a repository send no reports, so there only the machine's log shows the hold. After the publisher has
/// lifted it, the channel's previous version is the one that was held, and a rollback needs `--to`.
///
/// An excluded SQLite database holds a release too, because a hung process could lock it, and so block the rollback.
/// The pull looks for the causes before `--check`, and again just before the switch. `--delete-anyway` lifts only the
/// hold for half of the tree. Rollbacks pass; see `RoundTarget.isKnown`.
package struct FileHold: Hashable, Sendable {
  package enum Reason: Hashable, Sendable {
    /// The live tree has a SQLite database that no version has.
    case database
    case excludedDatabase
    /// Added files are over half of the live tree.
    case halfOfTree
    case noRoom(missingBytes: Int)
  }

  /// The files below one top-level name, or those of one database.
  private struct Group {
    /// The file, or the deepest directory that has all of them.
    var path: [UInt8]
    var amount: DiskAmount
    let isDatabase: Bool
  }

  /// What each file weighs besides its content, so that one small upload does not outweigh a tree of small pages.
  private static let weightPerFile: Int = 16 << 10
  /// A report has room for so many.
  private static let mostLines: Int = 3
  private static let slash: UInt8 = UInt8(ascii: "/")

  package let reason: Reason
  /// The most important first.
  package let paths: [[UInt8]]
  /// With very many databases of different names, these lift only a part of the hold.
  package let patterns: [String]

  /// What a file counts towards half of a tree.
  package static func weight(ofFileWith bytes: Int) -> DiskAmount {
    DiskAmount(bytes: weightPerFile + bytes, inodes: 1)
  }

  package init?(excludedDatabases databases: [[UInt8]], _ lifts: HoldLifts) {
    let files = databases.map(ApplicationFile.init(database:)).filter { !lifts.leaves($0) }
    self.init(.excludedDatabase, Self.groups(of: files, by: \.space))
  }

  /// - Parameters:
  ///   - files: those of the live tree that the next one lacks. Expendable ones do not count.
  ///   - shipped: the weight of the live version's files; `nil` if those may outweigh any others.
  package init?(leaving files: [ApplicationFile], shipped: DiskAmount?, _ lifts: HoldLifts) {
    let counted = files.filter { ($0.database != nil || !$0.isExpendable) && !lifts.leaves($0) }
    let groups = Self.groups(of: counted) { Self.weight(ofFileWith: $0.space.bytes) }
    let databases = groups.filter(\.isDatabase)
    let others = groups.filter { !$0.isDatabase }
    let total = others.reduce(DiskAmount.zero) { $0 + $1.amount }
    let excess = Self.largest(of: others, covering: total - (shipped ?? total))
    self.init(databases.isEmpty ? .halfOfTree : .database, databases + excess)
  }

  /// - Returns: `nil` if the version would not fit even without the files.
  package init?(lacking missing: DiskAmount, beside files: [ApplicationFile], _ lifts: HoldLifts) {
    let isDeletable = { (file: ApplicationFile) in file.isDeletableUnasked || lifts.allowsDeletion(of: file) }
    let rest = files.filter(isDeletable).reduce(missing) { $0 - $1.space }
    let groups = Self.groups(of: files.filter { !isDeletable($0) }, by: \.space)
    let others = groups.filter { !$0.isDatabase }
    // A database is named only if all other files are too little.
    let afterOthers = others.reduce(rest) { $0 - $1.amount }
    let databases = Self.largest(of: groups.filter(\.isDatabase), covering: afterOthers)
    guard DiskAmount.zero.covers(databases.reduce(afterOthers) { $0 - $1.amount }) else { return nil }
    let afterDatabases = databases.reduce(rest) { $0 - $1.amount }
    self.init(
      .noRoom(missingBytes: missing.bytes), databases + Self.largest(of: others, covering: afterDatabases))
  }

  private init?(_ reason: Reason, _ groups: [Group]) {
    guard !groups.isEmpty else { return nil }
    self.reason = reason
    paths = groups.map(\.path)
    var databases = groups.filter(\.isDatabase).map { HoldLifts.pattern(for: $0.path) }
    var others = groups.filter { !$0.isDatabase }.map { HoldLifts.pattern(for: $0.path) }
    if others.count > 1, databases.count + others.count > Self.mostLines { others = ["/*"] }
    if databases.count + others.count > Self.mostLines { databases = Self.byExtension(databases) }
    patterns = Array((databases + others).prefix(Self.mostLines))
  }

  /// The paths and the lines come first, because a report cuts a long message.
  /// - Parameter destination: DEST, printable.
  package func message(in destination: String) -> String {
    let names = paths.prefix(2).map { MachineReport.fit($0, into: 50) }
    let list = names.joined(separator: ", ") + (paths.count > names.count ? " and more" : "")
    let leaving = HoldLifts.advice(to: .leave, patterns)
    let sharing = "stop the application, move it to \(destination)/shared, and give --shared"
    let cause: String
    let forPublisher: String
    let forMachine: String
    switch reason {
    case .database:
      cause = "no version has its SQLite database \(list)"
      forPublisher = "to release without it, \(leaving)"
      forMachine = "to keep it, \(sharing) \(names[0])"
    case .excludedDatabase:
      cause = "its excluded SQLite database \(list) can block a rollback"
      forPublisher = "to release anyway (without it if it is locked), \(leaving)"
      forMachine = "to keep it, \(sharing) \(names[0]) instead of --exclude"
    case .halfOfTree:
      cause = "added files are over half of it, and no pull wrote them: \(list)"
      forPublisher = "to release without them, \(leaving)"
      forMachine = "to keep data, \(sharing) \(names[0])"
    case .noRoom(let missingBytes):
      let lack = missingBytes > 0 ? "about \(readable(bytes: missingBytes))" : "inodes"
      cause = "the disk lacks \(lack), and keeps the application's \(list)"
      forPublisher = "to delete that, \(HoldLifts.advice(to: .delete, patterns))"
      forMachine =
        "to keep it, move it from \(destination)/set-aside and \(destination)/trees to another disk"
    }
    return "\(cause). For the publisher: \(forPublisher). On the machine: \(forMachine)"
  }

  /// One path for the files below each top-level name, those that take most bytes first.
  package static func largestPaths(of files: [ApplicationFile]) -> [[UInt8]] {
    groups(of: files, by: \.space).sorted { $0.amount.bytes > $1.amount.bytes }.map(\.path)
  }

  private static func groups(of files: [ApplicationFile], by measure: (ApplicationFile) -> DiskAmount)
    -> [Group]
  {
    var groups: [[UInt8]: Group] = [:]
    for file in files {
      let path = file.database ?? file.path
      // No path contains a NUL.
      let key = file.database.map { $0 + [0] } ?? Array(path.prefix { $0 != slash })
      var group = groups[key] ?? Group(path: path, amount: .zero, isDatabase: file.database != nil)
      if group.path != path { group.path = commonDirectory(of: group.path, path) ?? key }
      group.amount = group.amount + measure(file)
      groups[key] = group
    }
    return groups.values.sorted { $0.path.lexicographicallyPrecedes($1.path) }
  }

  private static func commonDirectory(of first: [UInt8], _ second: [UInt8]) -> [UInt8]? {
    let common = zip(first, second).prefix { $0 == $1 }.map(\.0)
    return common.lastIndex(of: slash).map { Array(common[...$0]) }
  }

  /// Takes the largest groups until they cover the goal, or none is left.
  private static func largest(of groups: [Group], covering amount: DiskAmount) -> [Group] {
    let measure: KeyPath<Group, Int> = amount.bytes > 0 ? \.amount.bytes : \.amount.inodes
    var goal = amount
    var taken: [Group] = []
    for group in groups.sorted(by: { $0[keyPath: measure] > $1[keyPath: measure] })
    where !DiskAmount.zero.covers(goal) {
      taken.append(group)
      goal = goal - group.amount
    }
    return taken
  }

  /// Replaces each pattern whose last name has an extension by one for all such names.
  private static func byExtension(_ patterns: [String]) -> [String] {
    var seen: Set<String> = []
    let widened = patterns.map { pattern -> String in
      guard let dot = pattern.lastIndex(of: "."), !pattern[dot...].contains("/") else { return pattern }
      return "*\(pattern[dot...])"
    }
    return widened.filter { seen.insert($0).inserted }
  }
}

extension ApplicationFile {
  var isDeletableUnasked: Bool { isExpendable && database == nil }
}
