import Glibc
import StreamDiffCore

/// What messages call a user.
package enum UserName {
  package static var own: String { of(geteuid()) }

  /// Blocks.
  package static func of(_ user: uid_t) -> String {
    withUnsafeTemporaryAllocation(of: CChar.self, capacity: 16 << 10) { buffer in
      var (entry, found): (passwd, UnsafeMutablePointer<passwd>?) = (passwd(), nil)
      guard let start = buffer.baseAddress, getpwuid_r(user, &entry, start, buffer.count, &found) == 0,
        found != nil
      else {
        return "user \(user)"
      }
      return "user \(printable(String(cString: entry.pw_name).utf8))"
    }
  }
}
