import Glibc
import StreamDiffSync

/// Where this machine keeps what it knows about repositories.
package struct LocalState: Hashable, Sendable {
  /// Holds the newest head that was seen of each repository. With `nil`, only the process remembers it.
  package var stateDirectory: String?
  /// Holds copies of indexes. `nil` turns the cache off.
  package var cacheDirectory: String?

  package init(stateDirectory: String?, cacheDirectory: String?) {
    (self.stateDirectory, self.cacheDirectory) = (stateDirectory, cacheDirectory)
  }

  package static let none = LocalState(stateDirectory: nil, cacheDirectory: nil)

  /// `streamdiff/repositories` in the user's state directory, and `indexes` in the directory of the scan cache.
  package static var standard: LocalState {
    let bases = [variable("XDG_STATE_HOME"), home.map { $0 + "/.local/state" }]
    return LocalState(
      stateDirectory: bases.compactMap(\.self).first { $0.hasPrefix("/") }.map {
        $0 + "/streamdiff/repositories"
      },
      cacheDirectory: ScanCache.standard.directory.map { $0 + "/indexes" })
  }

  /// Services often run without `HOME`, and must notice a rollback all the same.
  private static var home: String? {
    if let home = variable("HOME"), home.hasPrefix("/") { return home }
    var (entry, buffer) = (passwd(), [CChar](repeating: 0, count: 16 << 10))
    return buffer.withUnsafeMutableBufferPointer { buffer in
      var found: UnsafeMutablePointer<passwd>?
      guard let start = buffer.baseAddress, getpwuid_r(geteuid(), &entry, start, buffer.count, &found) == 0,
        found != nil
      else { return nil }
      return entry.pw_dir.map { PathText.string(cString: $0) }
    }
  }

  static func variable(_ name: String) -> String? { getenv(name).map { PathText.string(cString: $0) } }
}
