// The supported API of StreamDiffSync for refusals, their overrides, and what a transfer has left alone.
import StreamDiffSync

func dangers() {
  let _: Set<Danger> = [
    .secrets, .keptBack, .ignored, .withdrawn, .empty, .noIndex, .unreadable, .writable, .notExecutable,
    .shrunk, .lfsPointers, .links, .databases, .openFiles, .credentials, .git, .repeatedKeys,
  ]
  let _: WritableKeyPath<ReleaseOptions, Set<Danger>> = \.allowed
  let _: WritableKeyPath<PushOptions, Set<Danger>> = \.allowed
}

func heldFiles() {
  let _: KeyPath<PushResult, [HeldFile]> = \.held
  let _: KeyPath<HeldFile, [UInt8]> = \.path
  let _: KeyPath<HeldFile, Danger> = \.danger
}

func keptFiles() {
  let _: WritableKeyPath<PullOptions, Bool> = \.deletesOtherFiles
  let _: WritableKeyPath<PullOptions, Bool> = \.acceptsLoss
  let _: WritableKeyPath<PullOptions, String?> = \.stateDirectory
  let _: KeyPath<PullResult, Int> = \.kept
  let _: KeyPath<PullResult, [[UInt8]]> = \.unknownFiles
}

func failedReleases() {
  let _: KeyPath<ClientFailure, ReleaseResult?> = \.release
}

func newestVersions() {
  let _: KeyPath<StreamDiffClient, StreamDiffClient> = \.newest
}
