/// A reason for which a release or a push refuses its source. The raw values are the names that `--allow` takes.
public enum Danger: String, CaseIterable, Sendable {
  /// A release adds a known secret, such as `.env` or a private key.
  case secrets
  /// A release adds a file that the channel's version has left out by a pattern.
  case keptBack = "kept-back"
  /// A file would be sent although a `.streamdiffignore` names it.
  case ignored
  /// A person has rolled this content back from the channel.
  case withdrawn
  /// All files have become empty, or a first release has no files.
  case empty
  /// The top `index.html` is gone, empty or a dead link.
  case noIndex = "no-index"
  /// Other users can no longer read most files, or the top `index.html`.
  case unreadable
  /// Everybody may write most files.
  case writable
  /// A program has lost its execute bit.
  case notExecutable = "not-executable"
  /// The file that held most bytes has lost nearly all of them.
  case shrunk
  /// A Git LFS pointer stands in place of a file's content.
  case lfsPointers = "lfs-pointers"
  /// A new link leads to something that the machines will not find.
  case links
  /// A SQLite database has commits in its log, or an unfinished transaction.
  case databases
  /// A file is open for writing.
  case openFiles = "open-files"
  /// A machine of 0.10.0 would switch without running the commands of `.streamdiffdeploy`.
  case oldMachines = "old-machines"
  /// A push would send its own token or keys.
  case credentials
  /// A push would send `.git` to a repository that is not encrypted.
  case git
  /// Several records of a push have the same key.
  case repeatedKeys = "repeated-keys"

  package static let ofRelease: [Danger] = allCases.filter {
    ![.credentials, .git, .repeatedKeys].contains($0)
  }
  /// The dangers of losing what machines have. They do not apply to a channel that replaces nothing.
  package static let ofLoss: Set<Danger> = [.noIndex, .unreadable, .notExecutable, .shrunk]
  package static let ofPush: [Danger] = [
    .ignored, .withdrawn, .credentials, .git, .openFiles, .databases, .repeatedKeys,
  ]

  /// The flag that accepts these dangers, such as "--allow empty,no-index".
  package static func flag(allowing dangers: [Danger]) -> String {
    "--allow " + allCases.filter(dangers.contains).map(\.rawValue).joined(separator: ",")
  }

  /// The flag that accepts this danger.
  package var flag: String { Self.flag(allowing: [self]) }
}
