"""Sets up the build for arm64 on an x86-64 host."""

import json
import os
import subprocess
from pathlib import Path

from cross_toolchain import cross_toolchain
from streamdiff_tools import ROOT, Failure
from target_system import Target

BUILD = Path(".build-arm64")
SWIFT = Path("usr/libexec/swift")
TRIPLE = "aarch64-unknown-linux-gnu"
UNSHARE = ("unshare", "--mount", *(() if os.geteuid() == 0 else ("--map-root-user",)))
# The compiler needs a newer C library than the host's. Only the command sees this read-only overlay.
OVERLAY = '(cd "$0" && mount -t overlay -o lowerdir=compiler/usr:tools/usr:/usr overlay /usr) && exec "$@"'


def arm64_target() -> Target:
    """Fetches the toolchain if it is not cached, and prepares the build directory."""
    if subprocess.run([*UNSHARE, "true"]).returncode != 0:
        raise Failure("the cross compiler needs a mount namespace; run this as root, outside an unprivileged container")
    toolchain = cross_toolchain()
    root = toolchain / "root"
    # These paths are relative, because tools/build splits its flags at spaces.
    flags = f"--destination {BUILD}/destination.json --pkg-config-path {BUILD}/pkgconfig"
    flags += f" --static-swift-stdlib -Xlinker {BUILD}/newer_glibc.o"
    variables = (
        f"PATH=/{SWIFT}/bin:/usr/bin:/bin",
        f"PKG_CONFIG_SYSROOT_DIR={root}",
        f"SWIFTPM_BUILD_DIR={ROOT / BUILD}",
        f"SWIFT_FLAGS={flags} {os.environ.get('SWIFT_FLAGS', '')}",
    )
    target = Target(
        machine="aarch64",
        root=root,
        build_directory=ROOT / BUILD,
        tool_prefix=(*UNSHARE, "sh", "-c", OVERLAY, str(toolchain), "env", *variables),
        tools={
            "cc": ("clang", f"--target={TRIPLE}", f"--sysroot={root}", "-fuse-ld=lld", "-Qunused-arguments"),
            "strip": ("aarch64-linux-gnu-strip",),
            "dpkg-shlibdeps": ("env", "DEB_HOST_ARCH=arm64", "dpkg-shlibdeps", f"-S{root}"),
        },
        emulator=(str(toolchain / "tools/usr/bin/qemu-aarch64-static"), "-cpu", "cortex-a72", "-L", str(root)),
    )
    _prepare_build(target)
    return target


def _prepare_build(target: Target) -> None:
    build, root = target.build_directory, target.root
    build.mkdir(exist_ok=True)
    (build / "pkgconfig").unlink(missing_ok=True)
    (build / "pkgconfig").symlink_to(target.library_directory / "pkgconfig")
    target.tool("cc", "-c", "-O2", "-fPIC", ROOT / "tools/packaging/newer_glibc.c", cwd=build)
    swift_flags = ["-sdk", str(root), "-resource-dir", str(root / SWIFT / "lib/swift_static"), "-use-ld=lld"]
    destination = {
        "version": 1,
        "target": TRIPLE,
        "sdk": str(root),
        "toolchain-bin-dir": f"/{SWIFT}/bin",
        "extra-swiftc-flags": [*swift_flags, "-Xclang-linker", f"--gcc-toolchain={root}/usr"],
        "extra-cc-flags": ["-fPIC"],
        "extra-cpp-flags": [],
    }
    (build / "destination.json").write_text(json.dumps(destination))
