import Glibc

/// Reads a file or a pipe to its end, or until it has more than `limit` bytes. Blocks.
/// - Returns: `nil` if a read fails, with the cause in `errno`.
package func readToEnd(_ descriptor: CInt, limit: Int) -> [UInt8]? {
  var bytes: [UInt8] = []
  var block = [UInt8](repeating: 0, count: 4096)
  while bytes.count <= limit {
    let count = read(descriptor, &block, 4096)
    if count == 0 { break }
    guard count > 0 || errno == EINTR else { return nil }
    bytes += block.prefix(max(0, count))
  }
  return bytes
}
