/// The privileges that Linux grants to a program when it is started (capabilities(7)). Only an archive keeps them.
package enum FileCapabilities {
  /// The extended attribute that holds them.
  package static let attributeName = "security.capability"

  /// Whether capabilities have an effect on a regular file of this mode. Not even root can start a file without an execute
  /// bit, so a scan spends no system call on one.
  package static func haveEffect(mode: UInt32) -> Bool { mode & 0o111 != 0 }
}
