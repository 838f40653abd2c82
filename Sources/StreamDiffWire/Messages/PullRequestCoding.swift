import CStreamDiffProtos
import StreamDiffCore

extension PullRequest {
  init(_ message: Streamdiff__V1__PullRequest) throws(WireError) {
    self.init(
      wantsOutline: message.wants_outline != 0, takesPatches: message.takes_patches != 0,
      isSingleRound: message.single_round != 0)
    takesPartialPatches = message.takes_partial_patches != 0
    answersQuestions = message.answers_questions != 0
    lastRoot = try ProtoCoding.digest(message.last_root, "last_root")
    isIntact = message.intact != 0
    follows = message.follows != 0
    firstCopyRoom = message.first_copy_room
    if let position = message.received?.pointee { received = try PatchPosition(position) }
    fallback = Fallback(label: try ProtoCoding.string(message.fallback, "fallback"))
    if !message.takesEveryFrame { declinePatches() }
  }

  /// Senders have one encoding of patches. A receiver that lacks a part of it gets a comparison, and no patch message.
  private mutating func declinePatches() {
    if takesPatches { fallback = .unsupported }
    takesPatches = false
    takesPartialPatches = false
    takesSignsOfLife = false
    firstCopyRoom = 0
  }

  func encoded(in arena: inout MessageArena) -> UnsafeMutablePointer<Streamdiff__V1__PullRequest>? {
    arena.message(streamdiff__v1__pull_request__init) { message, arena in
      message.wants_outline = wantsOutline ? 1 : 0
      message.takes_patches = takesPatches ? 1 : 0
      message.single_round = isSingleRound ? 1 : 0
      message.takes_partial_patches = takesPartialPatches ? 1 : 0
      message.answers_questions = answersQuestions ? 1 : 0
      message.last_root = arena.bytes(lastRoot?.bytes ?? [])
      message.intact = isIntact ? 1 : 0
      message.follows = follows ? 1 : 0
      message.first_copy_room = firstCopyRoom
      message.received = received?.encoded(in: &arena)
      if let fallback { message.fallback = arena.string(fallback.label) }
      // A request that has been decoded without these fields must not gain them.
      if takesSignsOfLife { FormerRelease.announce(in: &message) }
    }
  }
}

extension Streamdiff__V1__PullRequest {
  fileprivate var takesEveryFrame: Bool {
    takes_dense_frames != 0 && takes_long_lists != 0 && takes_word_frames != 0 && takes_deflate_frames != 0
      && takes_held_pieces != 0
  }
}

extension PullResponse {
  init(_ message: Streamdiff__V1__PullResponse) throws(WireError) {
    self.init(
      isArchive: message.archive != 0, patchSizes: Array(message.patch_sizes, count: message.n_patch_sizes))
    isPartial = message.partial != 0
    if let position = message.start?.pointee { start = try PatchPosition(position) }
    completeRoot = try ProtoCoding.digest(message.complete_root, "complete_root")
    fallback = Fallback(label: try ProtoCoding.string(message.fallback, "fallback"))
  }

  func encoded(in arena: inout MessageArena) -> UnsafeMutablePointer<Streamdiff__V1__PullResponse>? {
    arena.message(streamdiff__v1__pull_response__init) { message, arena in
      message.archive = isArchive ? 1 : 0
      message.n_patch_sizes = patchSizes.count
      message.patch_sizes = arena.array(copying: patchSizes)
      message.partial = isPartial ? 1 : 0
      message.start = start?.encoded(in: &arena)
      message.complete_root = arena.bytes(completeRoot?.bytes ?? [])
      if let fallback { message.fallback = arena.string(fallback.label) }
    }
  }
}

extension PatchPosition {
  fileprivate init(_ message: Streamdiff__V1__PatchPosition) throws(WireError) {
    guard let patches = try ProtoCoding.digest(message.patches, "patches") else {
      throw WireError(.malformed, "a position names no patches")
    }
    self.init(patches: patches, offset: message.offset)
  }

  fileprivate func encoded(in arena: inout MessageArena) -> UnsafeMutablePointer<
    Streamdiff__V1__PatchPosition
  >? {
    arena.message(streamdiff__v1__patch_position__init) { message, arena in
      message.patches = arena.bytes(patches.bytes)
      message.offset = offset
    }
  }
}
