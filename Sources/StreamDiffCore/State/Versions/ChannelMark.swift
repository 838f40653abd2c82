/// An ordinary tag that records a fact about one version of a channel, such as `stable+before-v12`.
///
/// Every release of the server retains, replicates and backs up tags. The name includes the version, so a mark stops applying
/// as soon as any client moves the channel.
///
/// `version tag --move` sets no mark, so after such a move the reports alone decide. A release goes ahead with a warning if
/// the keyspace has no space for its mark. The next release removes a mark `renewed`.
package struct ChannelMark: Hashable, Sendable {
  package enum Kind: String, CaseIterable, Sendable {
    /// Names the last good version before `subject`, or `subject` itself if there is none.
    case before
    /// Names `subject`. Its move shows that a publisher has chosen that version again after a restore.
    case renewed
  }

  /// Leaves space in a tag for the longest kind and number.
  private static let stemBytes: Int = 35
  private static let hashDigits: Int = 8

  package let kind: Kind
  /// The channel's version that the mark describes.
  package let subject: UInt64
  private let stem: String

  package init(_ kind: Kind, _ subject: UInt64, on channel: VersionTag) {
    self.kind = kind
    self.subject = min(subject, VersionNumber.maximum.rawValue)
    stem = Self.stem(of: channel)
  }

  /// - Returns: `nil` for any other tag.
  package init?(_ text: String) {
    guard VersionTag(text) != nil, let plus = text.lastIndex(of: "+") else { return nil }
    let words = text[plus...].dropFirst().split(separator: "-", omittingEmptySubsequences: false)
    guard words.count == 2, let kind = Kind(rawValue: String(words[0])),
      case .number(let number)? = VersionSelector(String(words[1])), words[1] == number.description
    else { return nil }
    self.kind = kind
    subject = number.rawValue
    stem = String(text[..<plus])
  }

  package var tag: VersionTag {
    guard let tag = VersionTag("\(stem)+\(kind.rawValue)-v\(subject)") else {
      preconditionFailure("the mark of \(stem) for v\(subject) is no tag")
    }
    return tag
  }

  /// The marks of one channel among a keyspace's tags.
  package static func all(of channel: VersionTag, among tags: [String]) -> [ChannelMark] {
    let stem = stem(of: channel)
    return tags.compactMap { ChannelMark($0) }.filter { $0.stem == stem }
  }

  private static func stem(of channel: VersionTag) -> String {
    let name = channel.description
    guard name.utf8.count > stemBytes else { return name }
    let hash = SHA256.digest(Array(name.utf8)).description.prefix(hashDigits)
    return "\(name.prefix(stemBytes - hashDigits))\(hash)"
  }
}

extension VersionLog.Version {
  /// The tags that users have set.
  package var tagsWithoutMarks: [String] { tags.filter { ChannelMark($0) == nil } }
}
