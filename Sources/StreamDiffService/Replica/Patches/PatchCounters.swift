import StreamDiffCore
import Synchronization

/// What became of the root patches that a replica has encoded, sent and received.
final class PatchCounters: Sendable {
  let hits = Count()
  let misses = Count()
  let sentBytes = Count()
  let encoded = Count()
  let fetched: Count = Count()
  let skipped = Count()
  let preparationMicroseconds: Count = Count()
  let damaged: Count = Count()
  let mirrorRounds = (decoded: Count(), declined: Count())
  let pushPatches = (decoded: Count(), declined: Count())
  private let fallbacks: Mutex<[String: Int]> = Mutex([:])

  /// Counts the answer to a receiver that has asked for patches.
  func count(_ patches: [RootPatch]) {
    (patches.isEmpty ? misses : hits).add(1)
    sentBytes.add(patches.reduce(0) { $0 + $1.byteCount })
  }

  /// Counts an update that has moved much by comparison.
  func count(_ fallback: Fallback) { fallbacks.withLock { $0[fallback.label, default: 0] += 1 } }

  func report(to report: inout StatusReport) {
    let counted = fallbacks.withLock { $0 }
    for reason in Fallback.labelled {
      report.add(
        .counter(
          "patch_fallbacks", "Updates that moved a megabyte or more by comparison instead of by a patch."),
        counted[reason.label] ?? 0, ["reason": reason.label])
    }
    report.add(.counter("patches_fetched", "Patches that were fetched from the leader."), fetched.value)
    report.add(.counter("patch_hits", "Pulls and mirror rounds that were given patches."), hits.value)
    report.add(
      .counter("patch_misses", "Pulls and mirror rounds for which there was no patch."), misses.value)
    report.add(.counter("patch_sent_bytes", "Patches given to pulls and mirrors."), sentBytes.value)
    report.add(.counter("patches_encoded", "Patches that were encoded."), encoded.value)
    report.add(.counter("patches_skipped", "Encodings that did not pay, or were abandoned."), skipped.value)
    report.add(
      .counter("patches_damaged", "Stored patches that were dropped because they were damaged."),
      damaged.value)
    report.add(
      .counter(
        "first_copy_preparation_seconds",
        "Processor time of shared copies that were encoded before a machine asked."),
      Double(preparationMicroseconds.value) / 1e6)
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
