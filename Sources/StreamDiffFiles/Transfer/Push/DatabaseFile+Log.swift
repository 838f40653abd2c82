import Glibc
import StreamDiffCore

/// Reads the write-ahead log without SQLite, which would write to both files.
extension DatabaseFile {
  /// A longer log is not read. SQLite keeps one to about 4 MB, unless a reader or a large transaction holds it up.
  private static let maximumLogBytes: UInt64 = 1 << 30

  /// A checkpoint leaves the log in place, so only the pages show whether its commits are in the database. Blocks.
  /// - Returns: `nil` if the log cannot be read or understood, is too long, or has changed meanwhile.
  static func hasCommits(inLog path: String, _ stamp: FileStamp, missingFrom database: OpenFile) -> Bool? {
    guard stamp.size <= maximumLogBytes, let file = OpenFile.opening(path, O_RDONLY | O_NONBLOCK) else {
      return nil
    }
    do {
      guard var log = SQLiteLog(header: try file.bytes(at: 0, count: SQLiteLog.headerBytes)) else {
        return nil
      }
      var index = 0
      while log.offset(ofFrame: index) < stamp.size {
        let frame = try file.bytes(at: log.offset(ofFrame: index), count: log.frameBytes)
        guard log.add(frame: frame) else { break }
        index += 1
      }
      if try differs(log, in: file, from: database) { return true }
      return stamp.hasSameData(as: try file.status(path: path)) ? false : nil
    } catch {
      return nil
    }
  }

  private static func differs(_ log: SQLiteLog, in file: OpenFile, from database: OpenFile) throws -> Bool {
    for (page, frame) in log.committedFrames {
      let start = log.offset(ofFrame: frame) + UInt64(SQLiteLog.frameHeaderBytes)
      let logged = try file.bytes(at: start, count: log.pageSize)
      let stored = try database.bytes(at: UInt64(page - 1) * UInt64(log.pageSize), count: log.pageSize)
      if logged != stored { return true }
    }
    return false
  }
}
