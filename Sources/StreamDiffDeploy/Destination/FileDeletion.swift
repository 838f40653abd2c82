import Glibc
import StreamDiffCore

/// Deletes the application's files that a `delete` line of `HoldLifts` names, in all trees and in `set-aside`. Calls block.
struct FileDeletion {
  let deployment: Deployment
  let local: LocalPaths
  let lifts: HoldLifts

  /// Continues after a failure.
  /// - Returns: the paths within their trees.
  func run(warn: (String) -> Void) -> [[UInt8]] {
    let root = deployment.root
    let setAside = SetAside(root: root)
    var deleted: [[UInt8]] = []
    for folder in UnversionedFiles(root: root).folders + setAside.folders + setAside.displacedFolders {
      deleted += delete(in: folder, warn: warn) { _, _ in true }
    }
    for tree in (try? deployment.deployedTrees()) ?? [] {
      let shipped = ShippedFiles(of: tree, at: deployment.path, local)
      let record = CarryRecord(of: tree, at: deployment.path)
      // A journal may hold the commits of a shipped or excluded database.
      deleted += delete(in: Array("\(Deployment.place(of: tree))/".utf8), warn: warn) { path, status in
        [path, FileNaming.database(ofJournal: path) ?? path].allSatisfy {
          shipped.lacks($0) && !local.contains($0)
        }
          && !record.isBuilt(path, status)
      }
    }
    return deleted
  }

  /// Enters no mount.
  private func delete(in folder: [UInt8], warn: (String) -> Void, where isAdded: ([UInt8], stat) -> Bool)
    -> [[UInt8]]
  {
    let place = TreeLocation(directory: "\(deployment.path)/\(PathText.string(folder))")
    // `names` follows no link in the folder's place.
    guard (try? deployment.root.names(in: folder)) != nil, let tree = try? RootedDirectory(opening: place)
    else {
      return []
    }
    let mounts = tree.mountPoints()
    guard !mounts.contains([]) else { return [] }
    let locks = FileLock.all()
    var chosen: [[UInt8]] = []
    tree.forEachFile(skipping: mounts.contains, where: lifts.mayDelete) { path, status in
      guard !status.isDirectory, isAdded(path, status), !ForwardingLink.exists(at: path, in: tree) else {
        return
      }
      let database = FileNaming.database(ofJournal: path)
      let isDatabase = database != nil || FilesInUse.isDatabase(path, in: tree, locks: locks)
      if lifts.deletes(database ?? path, isDatabase: isDatabase) { chosen.append(path) }
    }
    return chosen.filter { path in
      do { try tree.removeTree(path) } catch {
        warn("\(ExcludeFile.holdsFile) names a file that cannot be deleted: \(error)")
        return false
      }
      return true
    }
  }
}

extension RootedDirectory {
  /// The mounts at or below this directory, relative to it. Each ends in "/", except the directory itself.
  func mountPoints() -> Set<[UInt8]> {
    guard let place = PathText.resolved(name) else { return [] }
    let top = PathText.bytes(place + "/")
    let points = ((try? MountTable().mounts(around: top, excluding: .none)) ?? []).map(\.point)
    return Set(points.filter { $0.starts(with: top) }.map { Array($0.dropFirst(top.count)) })
  }
}
