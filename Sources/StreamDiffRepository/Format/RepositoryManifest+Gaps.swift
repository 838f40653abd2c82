package import StreamDiffFiles

/// Released readers refuse further fields, so the gaps of a backup follow its message, where `repo log` of any release shows
/// them. No command line can contain the zero byte that begins them.
extension RepositoryManifest {
  private static let gapsMarker: [UInt8] = [0] + "incomplete: ".utf8
  /// The user's text is cut to what remains of the message.
  private static let gapsBytes: Int = 3 * RepositoryLimits.messageBytes / 4

  /// The message without the gaps.
  package var userMessage: String {
    gapsOffset.map { String(decoding: message.utf8.prefix($0), as: UTF8.self) } ?? message
  }

  package var gaps: BackupGaps {
    guard let gapsOffset else { return BackupGaps() }
    let text = message.utf8.dropFirst(gapsOffset + Self.gapsMarker.count)
    return BackupGaps(decoding: String(decoding: text, as: UTF8.self))
  }

  package static func message(_ text: String, with gaps: BackupGaps) -> String {
    guard !gaps.isEmpty else { return text }
    let suffix = String(decoding: gapsMarker, as: UTF8.self) + gaps.encoded(limit: gapsBytes)
    var text = text
    while text.utf8.count + suffix.utf8.count > RepositoryLimits.messageBytes { text.removeLast() }
    return text + suffix
  }

  private var gapsOffset: Int? {
    let offset = message.utf8.prefix { $0 != 0 }.count
    return message.utf8.dropFirst(offset).starts(with: Self.gapsMarker) ? offset : nil
  }
}
