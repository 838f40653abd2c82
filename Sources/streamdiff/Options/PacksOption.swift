import ArgumentParser
import Glibc
import Logging
import StreamDiffService

/// The flag of the commands that create or open a data directory.
struct PacksOption: ParsableArguments {
  @Flag(
    inversion: .prefixedNo,
    help: """
      Whether to store the content of files in packs beside RocksDB. By default a new data directory does, and an \
      existing one keeps its format. Release 0.3.0 cannot open a directory that has ever used packs.
      """)
  var packs: Bool?

  var appliesToNewDirectory: Bool { packs ?? true }

  /// Logs the one change of format that an operator cannot undo by restarting.
  func noteIfTurningOn(in directory: String, logger: Logger) {
    guard packs == true, access(directory + "/format", F_OK) == 0, !Replica.usesPacks(in: directory) else {
      return
    }
    logger.notice("turning packs on in \(directory); release 0.3.0 cannot open it afterwards")
  }

  /// The server starts all the same, so that a group's members can get the flag before they are replaced one by one.
  func warnIfIneffective(in directory: String, logger: Logger) {
    guard packs == false, Replica.usesPacks(in: directory) else { return }
    logger.warning(
      """
      --no-packs has no effect, because \(directory) already uses packs; to go back, replace this member, or restore \
      an export with --no-packs
      """)
  }
}
