import Glibc
import StreamDiffCore

/// What messages call a user.
package enum UserName {
  package static var own: String { of(geteuid()) }

  /// Blocks.
  package static func of(_ user: uid_t) -> String {
    "user " + (field(\.pw_name, of: user).map { printable($0.utf8) } ?? "\(user)")
  }

  /// The home directory that the user database names. Services often run without `HOME`. Blocks.
  package static var ownHome: String? { field(\.pw_dir, of: geteuid()) }

  private static func field(_ field: KeyPath<passwd, UnsafeMutablePointer<CChar>?>, of user: uid_t) -> String?
  {
    withUnsafeTemporaryAllocation(of: CChar.self, capacity: 16 << 10) { buffer in
      var (entry, found): (passwd, UnsafeMutablePointer<passwd>?) = (passwd(), nil)
      guard let start = buffer.baseAddress, getpwuid_r(user, &entry, start, buffer.count, &found) == 0,
        found != nil
      else { return nil }
      return entry[keyPath: field].map { PathText.string(cString: $0) }
    }
  }
}
