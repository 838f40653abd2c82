import CLinux
import Glibc
import StreamDiffCore

/// Translates between the device numbers of stamps and the names that a cache file has in their place. Calls block.
///
/// Btrfs, overlayfs and NFS get a new number at each mount, and another file system may get the old one. A name therefore comes from
/// the file system's own identity, which one file of each device is asked for.
///
///     1 bit, set | 47 bits of a hash of the identity | 16 bits that tell the devices of an overlay's layers apart
///
/// No device number has the first bit. A number that a cache file has, as those of earlier releases do, counts as it is.
struct StoredDevices {
  private struct Key: Hashable {
    let device: UInt64
    /// Tools that build images set all times to one whole second, and may repeat a UUID. The name of such a stamp also depends on
    /// the device number.
    let hasWholeSeconds: Bool

    init(_ stamp: FileStamp) {
      device = stamp.device
      hasWholeSeconds = stamp.changed.isMultiple(of: 1_000_000_000)
    }
  }

  private static let nameBit: UInt64 = 1 << 63
  private static let layerBits: UInt64 = 0xffff
  /// XFS_IOC_FSGEOMETRY_V1, which Swift does not import.
  private static let xfsGeometry: UInt = 0x8070_5864

  private let trees: [String]
  private var translations: [Key: UInt64] = [:]
  private var identities: [dev_t: [UInt8]] = [:]

  /// - Parameter trees: the directories that may have the files of the cache.
  init(in trees: [String]) { self.trees = trees }

  static func isName(_ device: UInt64) -> Bool { device & nameBit != 0 }

  /// The stamp of one of the entries, as a cache file has it.
  mutating func storing(_ stamp: FileStamp, among entries: some Collection<DirectoryEntry>) -> FileStamp {
    guard !Self.isName(stamp.device) else { return stamp }
    let layer = UInt64(translations.count) & Self.layerBits
    return translate(stamp, among: entries) { devices, path, status in
      guard UInt64(status.st_dev) == stamp.device else { return nil }
      return devices.name(for: stamp, at: path, status) | layer
    }
  }

  /// The stamp that a file has now, if it is unchanged. The stamp of another file system keeps its name, and so matches no file.
  mutating func restoring(_ stamp: FileStamp, among entries: some Collection<DirectoryEntry>) -> FileStamp {
    guard Self.isName(stamp.device) else { return stamp }
    return translate(stamp, among: entries) { devices, path, status in
      let isSame = devices.name(for: stamp, at: path, status) == stamp.device & ~Self.layerBits
      return isSame ? UInt64(status.st_dev) : nil
    }
  }

  /// - Parameter ask: takes a path that may be on the stamp's device, and returns the translation if it is.
  private mutating func translate(
    _ stamp: FileStamp, among entries: some Collection<DirectoryEntry>,
    ask: (inout StoredDevices, String, stat) -> UInt64?
  ) -> FileStamp {
    let key = Key(stamp)
    var translated = stamp
    if let known = translations[key] {
      translated.device = known
    } else {
      translated.device = search(key, among: entries, ask: ask) ?? stamp.device
      translations[key] = translated.device
    }
    return translated
  }

  /// Files come first, because those of overlayfs may have other devices than its directories.
  private mutating func search(
    _ key: Key, among entries: some Collection<DirectoryEntry>,
    ask: (inout StoredDevices, String, stat) -> UInt64?
  ) -> UInt64? {
    var status = stat()
    for entry in entries {
      guard let stamp = entry.stamp, Key(stamp) == key else { continue }
      for tree in trees {
        let path = "\(tree)/\(PathText.string(entry.path))"
        guard stat(PathText.cString(path), &status) == 0, UInt64(status.st_ino) == stamp.identity.inode else {
          continue
        }
        if let translation = ask(&self, path, status) { return translation }
      }
    }
    for tree in trees where stat(PathText.cString(tree), &status) == 0 {
      if let translation = ask(&self, tree, status) { return translation }
    }
    return nil
  }

  private mutating func name(for stamp: FileStamp, at path: String, _ status: stat) -> UInt64 {
    let number = [UInt8](littleEndian: UInt64(status.st_dev))
    let identity = identities[status.st_dev] ?? Self.identity(at: path, status) ?? number
    identities[status.st_dev] = identity
    let hashed = Key(stamp).hasWholeSeconds ? identity + number : identity
    return (SHA256.digest(hashed).shortened | Self.nameBit) & ~Self.layerBits
  }

  /// `f_fsid` comes from the UUID on ext4, and also from the subvolume on Btrfs. overlayfs has its own or that of its upper layer.
  /// XFS puts the device number there, and NFS nothing.
  private static func identity(at path: String, _ status: stat) -> [UInt8]? {
    // Closing an ordinary descriptor would drop the locks that this process has on the file.
    let descriptor = open(PathText.cString(path), RootedDirectory.pathOnly | O_CLOEXEC)
    guard descriptor >= 0 else { return nil }
    defer { close(descriptor) }
    let type = streamdiff_file_system_type(descriptor)
    if type == StampTrust.xfs, let uuid = uuid(ofXFSAt: path, status) { return uuid }
    if type == StampTrust.nfs, let export = source(ofMountWith: status.st_dev) { return export }
    var volume = statvfs()
    guard fstatvfs(descriptor, &volume) == 0, volume.f_fsid != 0 else { return nil }
    return [UInt8](littleEndian: type) + [UInt8](littleEndian: UInt64(volume.f_fsid))
  }

  private static func uuid(ofXFSAt path: String, _ status: stat) -> [UInt8]? {
    let resolved = PathText.resolved(path) ?? path
    let place = status.isDirectory ? resolved : PathText.split(resolved).directory
    guard let directory = try? TreeLocation(directory: place).openDirectory(O_RDONLY),
      (try? directory.status(path: place))?.st_dev == status.st_dev
    else { return nil }
    defer { extendLifetime(directory) }
    // `struct xfs_fsop_geom_v1`: eight u32 | four u64 | UUID 16 | more.
    var geometry = [UInt8](repeating: 0, count: 112)
    let result = geometry.withUnsafeMutableBytes { ioctl(directory.descriptor, xfsGeometry, $0.baseAddress!) }
    return result == 0 ? Array(geometry[64..<80]) : nil
  }

  /// Such as `host:/export`. In proc_pid_mountinfo(5), the third field is the device, and the source is the second one after "-".
  private static func source(ofMountWith device: dev_t) -> [UInt8]? {
    let wanted = "\(device >> 8 & 0xfff):\(device & 0xff | device >> 12 & 0xfff00)"
    for line in HostResources.lines(of: "/proc/self/mountinfo") {
      let fields = line.split(separator: " ")
      guard fields.count > 2, fields[2] == wanted else { continue }
      return fields.drop { $0 != "-" }.dropFirst(2).first.map { Array($0.utf8) }
    }
    return nil
  }
}
