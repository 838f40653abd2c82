import StreamDiffCore

/// What became of the root patches that a replica has encoded, sent and received.
final class PatchCounters: Sendable {
  let hits = Count()
  let misses = Count()
  let sentBytes = Count()
  let encoded = Count()
  let skipped = Count()
  let mirrorRounds = (decoded: Count(), declined: Count())
  let pushPatches = (decoded: Count(), declined: Count())

  func report(to report: inout StatusReport) {
    report.add(.counter("patch_hits", "Pulls and mirror rounds that were given patches."), hits.value)
    report.add(
      .counter("patch_misses", "Pulls and mirror rounds for which there was no patch."), misses.value)
    report.add(.counter("patch_sent_bytes", "Patches given to pulls and mirrors."), sentBytes.value)
    report.add(.counter("patches_encoded", "Patches that were encoded."), encoded.value)
    report.add(.counter("patches_skipped", "Encodings that did not pay, or were abandoned."), skipped.value)
    report.add(
      .counter("mirror_patches_decoded", "Mirror rounds that this target received as patches."),
      mirrorRounds.decoded.value)
    report.add(
      .counter("mirror_patches_declined", "Mirror rounds whose patches this target could not use."),
      mirrorRounds.declined.value)
    report.add(
      .counter("push_patches_decoded", "Pushes that were received as patches."), pushPatches.decoded.value)
    report.add(
      .counter("push_patches_declined", "Pushes whose patches could not be used."), pushPatches.declined.value
    )
  }
}
