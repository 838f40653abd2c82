import ArgumentParser
import StreamDiffService

/// How `push` and `verify` read their path.
struct SourceFormatOptions: ParsableArguments {
  @Option(
    help: ArgumentHelp(
      "Read any NDJSON records: this field is the key, and the line is the value.", valueName: "field"))
  var key: String?
  @Flag(help: "Read one file of any kind, such as a database or a disk image.") var file = false
  @Flag(help: "Include times, owners, extended attributes, hard links and special files.")
  var archive = false
  @Flag(help: "Read the files and directories that symbolic links lead to, in place of the links.")
  var copyLinks = false

  func validate() throws {
    guard [key != nil, file, archive].count(where: \.self) <= 1 else {
      throw ValidationError("give only one of --key, --file and --archive")
    }
  }

  func validateLinks(for location: LocationArgument?) throws {
    guard copyLinks, location?.local == nil || location?.isStream == true else { return }
    throw ValidationError("--copy-links needs the path of a directory or a file")
  }

  var format: SourceFormat {
    key.map { .records(key: $0) } ?? (file ? .file : archive ? .archive : .automatic)
  }
}

/// How `pull` writes its destination.
struct DestinationFormatOptions: ParsableArguments {
  @Flag(help: "Write only the values, one on each line: the records of `push --key`.") var values = false
  @Option(
    help: ArgumentHelp(
      "With --values, the field of `push --key`. Default: the field that holds the entries' keys.",
      valueName: "field"))
  var key: String?
  @Flag(help: "Write the keyspace's only file to DEST.") var file = false
  @Flag(help: "Also restore an archive's owners, set-id bits, privileged attributes and devices.")
  var archive = false

  func validate() throws {
    guard [values, file, archive].count(where: \.self) <= 1 else {
      throw ValidationError("give only one of --values, --file and --archive")
    }
    guard key == nil || values else { throw ValidationError("--key needs --values") }
  }

  var format: DestinationFormat { values ? .values : file ? .file : archive ? .archive : .automatic }
}
