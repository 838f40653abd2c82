import Glibc

/// An error of the files and directories that this program reads and writes for its user. `detail` says what is wrong,
/// and what to do where that is known.
public struct FileError: Error, Equatable, Sendable, CustomStringConvertible {
  public enum Code: Sendable {
    /// A system call failed: the disk or its permissions.
    case io
    /// The file system is full, or the user's quota.
    case noSpace
    /// The content is no longer what a scan found, or it changed while it was read.
    case changed
    /// The input breaks its format; the detail says where.
    case malformed
    /// A limit on keys, values, paths or lists is exceeded.
    case tooLarge
    /// The peer sent a path outside the destination, or content that contradicts itself: none of it was written. Also
    /// what another pull keeps locked.
    case refused
    /// The keyspace lists content that it does not have.
    case incomplete
  }

  public var code: Code
  /// The file in printable form; nil where the error concerns none.
  public var path: String?
  public var detail: String
  /// `errno` of the system call that failed; 0 where none did.
  package var errorNumber: Int32 = 0
  /// Whether a scan has found a secret, which ends it.
  package var isExposure = false

  public init(_ code: Code, path: String? = nil, _ detail: String) {
    self.code = code
    self.path = path
    self.detail = detail
  }

  public var description: String { path.map { "\($0): \(detail)" } ?? detail }

  package var isLocked: Bool { code == .refused && errorNumber == EWOULDBLOCK }

  package static func locked(_ path: String) -> FileError {
    var error = FileError(.refused, path: path, "another pull writes to it; wait until it is over")
    error.errorNumber = EWOULDBLOCK
    return error
  }

  /// Makes the error of a system call that has just failed, from `errno`.
  package static func system(_ call: @autoclosure () -> String, path: @autoclosure () -> String) -> FileError
  {
    let number = errno
    let code: Code = number == ENOSPC || number == EDQUOT ? .noSpace : .io
    var error = FileError(code, path: path(), "\(call()): \(String(cString: strerror(number)))")
    error.errorNumber = number
    return error
  }
}
