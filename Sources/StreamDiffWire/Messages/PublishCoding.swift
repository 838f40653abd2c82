import CStreamDiffProtos
import StreamDiffCore

extension PublishRequest {
  init(_ message: Streamdiff__V1__PublishRequest) throws(WireError) {
    self.init()
    enablesVersions = message.enables_versions != 0
    if message.condition_case == STREAMDIFF__V1__PUBLISH_REQUEST__CONDITION_EXPECTED_ROOT {
      condition = try ProtoCoding.digest(message.expected_root, "expected_root").map { .root($0) } ?? .absent
    }
    tag = try ProtoCoding.tag(message.tag)
    movesTag = message.moves_tag != 0 && tag != nil
    self.message = try ProtoCoding.string(message.message, "message")
    filters = try ProtoCoding.digest(message.filters, "filters")
    takesAnyDraft = message.any_draft != 0
    isIncomplete = message.incomplete != 0
    healsFirst = message.heals_first != 0
    needsIntact = message.needs_intact != 0
  }

  func fill(_ message: inout Streamdiff__V1__PublishRequest, _ arena: inout MessageArena) {
    message.enables_versions = enablesVersions ? 1 : 0
    if condition != .any { message.condition_case = STREAMDIFF__V1__PUBLISH_REQUEST__CONDITION_EXPECTED_ROOT }
    if case .root(let root) = condition { message.expected_root = arena.bytes(root.bytes) }
    message.tag = arena.string(tag?.description ?? "")
    message.moves_tag = movesTag ? 1 : 0
    message.message = arena.string(self.message)
    message.filters = arena.bytes(filters?.bytes ?? [])
    message.any_draft = takesAnyDraft ? 1 : 0
    message.incomplete = isIncomplete ? 1 : 0
    message.heals_first = healsFirst ? 1 : 0
    message.needs_intact = needsIntact ? 1 : 0
  }
}

extension ProtoCoding {
  /// - Returns: `nil` for an empty field.
  static func tag(_ field: UnsafeMutablePointer<CChar>?) throws(WireError) -> VersionTag? {
    let name: String = try string(field, "tag")
    guard !name.isEmpty else { return nil }
    guard let tag = VersionTag(name) else { throw WireError(.malformed, VersionTag.rule) }
    return tag
  }
}

extension PublishedVersion {
  init?(_ message: UnsafeMutablePointer<Streamdiff__V1__PublishedVersion>?) {
    guard let fields = message?.pointee else { return nil }
    self.init(number: fields.number, isNew: fields.is_new != 0)
    missedChannels = (0..<min(fields.n_missed_channels, ChannelHints.listed)).compactMap { position in
      (try? ProtoCoding.string(fields.missed_channels[position], "missed_channels")).flatMap {
        VersionTag($0)
      }
    }
  }

  func encoded(in arena: inout MessageArena) -> UnsafeMutablePointer<Streamdiff__V1__PublishedVersion>? {
    arena.message(streamdiff__v1__published_version__init) { message, arena in
      message.number = number
      message.is_new = isNew ? 1 : 0
      message.n_missed_channels = missedChannels.count
      message.missed_channels = arena.strings(missedChannels.map(\.description))
    }
  }
}
