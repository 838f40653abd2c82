import StreamDiffCore

/// The names that logrotate and logging libraries give to a file when they rotate it.
///
/// A small file that grew before its rotation, or a compressed one, shares no piece with its old version. Only its name shows
/// where it came from.
package enum RotatedName {
  private static let dot = UInt8(ascii: ".")
  private static let separators = Array(".-_".utf8)

  /// The paths from which `path` may have been rotated: `app.log` for `app.log.1.gz`, `app.log.old` and `app-2026-01-31.log`.
  package static func origins(of path: [UInt8]) -> [[UInt8]] {
    let name = BytePath(path).name
    let start = path.count - name.count
    let suffix = path[start...].lastIndex(of: dot)
    var origins: [[UInt8]] = []
    for cut in path.indices.dropFirst(start + 1) where separators.contains(path[cut]) {
      let rest = path[(cut + 1)...]
      let isNumbered = rest.first?.isDigit == true
      guard isNumbered || rest.elementsEqual("old".utf8) else { continue }
      origins.append(Array(path[..<cut]))
      if let suffix, suffix > cut { origins.append(Array(path[..<cut] + path[suffix...])) }
    }
    return origins
  }
}
