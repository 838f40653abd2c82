/// The warnings that need the list of a release's changes, and so come after its upload.
///
/// The list selects a few suspects, and only for those does the release ask what the former version had.
package struct ChangeReview: Sendable {
  package static let indexPage: [UInt8] = Array("index.html".utf8)
  /// The most files, and the most directories, whose former modes are read.
  package static let maximumSuspects: Int = 32
  package static let programHeaderBytes: Int = 4

  /// The changed files that begin like programs, and have no execute bit.
  package var programs: [[UInt8]] = []
  /// The changed directories that others cannot enter.
  package var closedDirectories: [[UInt8]] = []
  /// Whether the release deletes `indexPage`.
  package var deletesIndexPage: Bool = false

  package init() {}

  package var suspects: [[UInt8]] {
    programs + closedDirectories + (deletesIndexPage ? [Self.indexPage] : [])
  }

  package static func isExecutable(_ mode: UInt16) -> Bool { mode & 0o111 != 0 }
  package static func isOpenDirectory(_ mode: UInt16) -> Bool { mode & 0o001 != 0 }

  /// A shared library begins like a program, but needs no execute bit.
  package static func isProgram(named name: ArraySlice<UInt8>, header: [UInt8]) -> Bool {
    if header.starts(with: "#!".utf8) { return true }
    let extensions = name.split(separator: UInt8(ascii: ".")).dropFirst()
    let isLibrary = extensions.contains { $0.elementsEqual("so".utf8) || $0.elementsEqual("node".utf8) }
    return header.starts(with: "\u{7f}ELF".utf8) && !isLibrary
  }

  /// - Parameters:
  ///   - modes: those of the suspects that the former version has.
  ///   - source: its path, for a command in a message.
  package func findings(after former: VersionLog.Version, modes: [[UInt8]: UInt16], source: String)
    -> [ReleaseFinding]
  {
    var found: [ReleaseFinding] = []
    if deletesIndexPage, modes[Self.indexPage] != nil {
      found.append(
        ReleaseFinding(.lostIndexPage, paths: [Self.indexPage]) {
          "SOURCE has no \($0) at its top, unlike \(former.name): check that it is the site's own directory, and that "
            + "the build has succeeded"
        })
    }
    let disabled = programs.filter { modes[$0].map(Self.isExecutable) == true }
    if !disabled.isEmpty {
      found.append(
        ReleaseFinding(.lostExecutePermission, paths: disabled) {
          "the machines can no longer execute \($0): restore the bit with `chmod +x`. A zip file or a CI artifact drops "
            + "it, and tar keeps it"
        })
    }
    let closed = closedDirectories.filter { modes[$0].map(Self.isOpenDirectory) == true }
    if let first = closed.first {
      let path = (source.hasPrefix("-") ? "./" : "") + "\(source)/\(printable(first))"
      found.append(
        ReleaseFinding(.closedDirectory, paths: closed) {
          "other users, such as a web server's, can no longer enter \($0): run `chmod a+rx \(shellQuoted(path))`, or "
            + "build with umask 022"
        })
    }
    return found
  }
}
