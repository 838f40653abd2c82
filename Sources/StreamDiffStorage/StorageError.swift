/// An error of the disk or of data on it. The code tells what can be done about it.
public struct StorageError: Error, Hashable, Sendable, CustomStringConvertible {
  public enum Code: String, Hashable, Sendable {
    /// Bytes differ from what was written. Do not serve them; restore or repair the named file.
    case damaged
    /// The system refused a read or write. After a failed write or sync the store stops for good.
    case io
    /// The disk is full.
    case noSpace
    /// Another process uses this directory.
    case locked
    /// A newer release wrote this directory, in a format that this one does not know.
    case newerFormat
    /// The directory belongs to another program.
    case foreign
    /// More bytes than a record, a value or a key may have.
    case tooLarge
    /// The directory cannot be created or written.
    case unwritable
    /// The store stopped earlier, by `close` or by a failure that was final.
    case closed
    /// The read needs the disk but must not block. Used only inside Storage.
    case notCached
    /// No such file or directory.
    case notFound
  }

  public var code: Code
  /// The file or directory that the error concerns, if there is one.
  public var path: String?
  /// Byte offset in `path`.
  public var offset: UInt64?
  /// One line: what was found, and what to do if the code does not tell.
  public var detail: String
  /// The user's file that has lost content, if that is known.
  package var file: DamagedFile?
  /// Whether the bytes were read, and are wrong.
  var isMismatch: Bool = false

  public init(_ code: Code, path: String? = nil, offset: UInt64? = nil, _ detail: String) {
    self.code = code
    self.path = path
    self.offset = offset
    self.detail = detail
  }

  public var description: String {
    var text = code.rawValue
    if let path { text += ": \(path)" }
    if let offset { text += " at offset \(offset)" }
    return "\(text): \(detail)" + (file.map { "; this affects \($0); \($0.remedy)" } ?? "")
  }
}
