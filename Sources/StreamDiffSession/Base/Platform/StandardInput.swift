import CLinux
import Glibc
import StreamDiffCore

/// Looks at standard input without consuming it, because it may be the script that runs this program. All functions block.
package enum StandardInput {
  private static let peekedBytes = 4096

  /// Waits until a read would not block, which is also the case at the end of the input.
  package static func isReadable(within timeout: Duration) -> Bool {
    var request = pollfd(fd: STDIN_FILENO, events: Int16(POLLIN), revents: 0)
    return poll(&request, 1, Int32(timeout.seconds * 1000)) > 0
  }

  /// The first bytes that are waiting in a file, a pipe or a socket.
  package static func peek() -> [UInt8] {
    var status = stat()
    guard fstat(STDIN_FILENO, &status) == 0 else { return [] }
    var bytes = [UInt8](repeating: 0, count: peekedBytes)
    let count =
      switch status.st_mode & S_IFMT {
      case S_IFREG: pread(STDIN_FILENO, &bytes, peekedBytes, lseek(STDIN_FILENO, 0, SEEK_CUR))
      case S_IFSOCK: recv(STDIN_FILENO, &bytes, peekedBytes, Int32(MSG_PEEK | MSG_DONTWAIT))
      case S_IFIFO: copyFromPipe(into: &bytes)
      default: 0
      }
    return Array(bytes.prefix(max(0, count)))
  }

  private static func copyFromPipe(into bytes: inout [UInt8]) -> Int {
    var ends: [Int32] = [0, 0]
    guard pipe(&ends) == 0 else { return 0 }
    defer { for end in ends { close(end) } }
    let count = streamdiff_copy_pipe(STDIN_FILENO, ends[1], bytes.count)
    return count > 0 ? read(ends[0], &bytes, count) : 0
  }
}
