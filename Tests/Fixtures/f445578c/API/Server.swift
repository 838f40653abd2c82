// What release 0.4.0 (f445578c) adds to StreamDiffService.
import StreamDiffService

func restores(_ file: String, _ directory: String) async throws(ClientFailure) {
  let _: ExportSummary = try await DirectoryRestore.run(file, into: directory, withVersions: true)
}
