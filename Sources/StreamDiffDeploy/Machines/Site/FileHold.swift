import StreamDiffCore

/// Names the application's files that a release cannot carry safely, and the lines of `HoldLifts` that let it go on.
///
/// The readers of a repository send no reports, so there only the machine's log shows the hold. After the publisher has
/// lifted it, the channel's previous version is the one that was held, and a rollback needs `--to`.
///
/// The pull looks for the causes before `--check`, and again just before the switch. Rollbacks pass; see `RoundTarget.isKnown`.
package struct FileHold: Hashable, Sendable {
  package enum Reason: Hashable, Sendable {
    /// A SQLite database, or a directory with a LevelDB, lies among the version's files. Its files cannot move in one step.
    case database
    /// A hung process could lock an excluded SQLite database, and so block the rollback.
    case excludedDatabase
    /// An entry belongs to another user, or lies on another mount.
    case unmovable
  }

  /// A report has room for so many.
  private static let mostLines: Int = 3

  package let reason: Reason
  package let paths: [[UInt8]]
  /// With very many databases of different names, these lift only a part of the hold.
  package let patterns: [String]

  /// - Parameter found: each directory ends in "/".
  /// - Returns: `nil` if the lines cover all of the paths. A log that cannot move needs no line.
  package init?(_ reason: Reason, _ found: [[UInt8]], _ lifts: HoldLifts) {
    let isDatabase = { (path: [UInt8]) in reason != .unmovable && !Self.isDirectory(path) }
    let held = found.filter { path in
      !lifts.leaves(path, isDatabase: isDatabase(path)) && !(reason == .unmovable && Self.isLog(path))
    }
    guard !held.isEmpty else { return nil }
    self.reason = reason
    paths = held.sorted { $0.lexicographicallyPrecedes($1) }
    var databases = paths.filter(isDatabase).map(HoldLifts.pattern)
    var others = paths.filter { !isDatabase($0) }.map(HoldLifts.pattern)
    if others.count > 1, databases.count + others.count > Self.mostLines { others = ["/*"] }
    if databases.count + others.count > Self.mostLines { databases = Self.byExtension(databases) }
    patterns = Array((databases + others).prefix(Self.mostLines))
  }

  /// The paths and the lines come first, because a report cuts a long message.
  /// - Parameters:
  ///   - destination: DEST, printable.
  ///   - obeysDeployFile: whether a line of the next version can share the path.
  package func message(in destination: String, obeysDeployFile: Bool = false) -> String {
    let names = paths.prefix(2).map { MachineReport.fit($0, into: 50) }
    let list = names.joined(separator: ", ") + (paths.count > names.count ? " and more" : "")
    let isDirectory = Self.isDirectory(paths[0])
    let lift = HoldLifts.advice(toLeave: patterns)
    // No link can stand for the top of a tree.
    if reason == .database, paths[0].elementsEqual("CURRENT".utf8) {
      return "no version has the LevelDB at its top. For the publisher: to release without it, \(lift). "
        + "On the machine: to keep it, stop the application, and move the database into a directory of its own"
    }
    let cause =
      switch reason {
      case .database: "no version has its \(isDirectory ? "" : "SQLite ")database \(list)"
      case .excludedDatabase: "its excluded SQLite database \(list) can block a rollback"
      case .unmovable: "another owner or a mount keeps \(list) from moving"
      }
    let outcome = reason == .excludedDatabase ? "anyway (without it if it is locked)" : "without it"
    let path = printable(isDirectory ? Array(paths[0].dropLast()) : paths[0])
    if obeysDeployFile, reason == .database {
      return "\(cause). For the publisher: to keep it, add the line 'shared = \(printable(paths[0]))' to "
        + ".streamdiffdeploy, and stop the application if it keeps the database open. To release without it, \(lift)"
    }
    let flag =
      "--shared \(shellCommandLine([path]))" + (reason == .excludedDatabase ? " instead of --exclude" : "")
    // The pattern takes the journals along. After a name without an extension, it would match too much.
    let journals = reason != .unmovable && BytePath(paths[0]).name.contains(UInt8(ascii: ".")) ? "*" : ""
    let folder = shellCommandLine(["shared/\(printable(BytePath(paths[0]).parent))"])
    return "\(cause). For the publisher: to release \(outcome), \(lift). "
      + "On the machine: to keep it, stop the application, and give \(flag) after `cd \(shellCommandLine([destination])) && "
      + "mkdir -p \(folder) && mv -n \(shellCommandLine(["current/\(path)"]))\(journals) \(folder)`"
  }

  private static func isDirectory(_ path: [UInt8]) -> Bool { path.isEmpty || path.last == UInt8(ascii: "/") }

  /// A directory such as `logs/` counts by what it would hold.
  private static func isLog(_ path: [UInt8]) -> Bool {
    FileNaming.isLog(Self.isDirectory(path) ? path + "file".utf8 : path)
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
