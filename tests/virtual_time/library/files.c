/* The file calls. They take virtual time, fail when a fault strikes, and report their changes to durability.c. */

#include "disk.h"

#include <dirent.h>
#include <fcntl.h>
#include <limits.h>
#include <stdarg.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/syscall.h>

#define DISK_PAGES (1 << 25)
#define TIME_FOR_THE_DRIVER (5 * MILLISECOND) /* enough for it to wake up, get the GIL and strike */

typedef struct {
    int node;
    Inode *inode;    /* null for a directory */
    char *directory; /* its path, or null for a regular file */
} OpenFile;

static OpenFile open_files[MAX_DESCRIPTORS];

static bool starts_with(const char *text, const char *prefix) {
    return strncmp(text, prefix, strlen(prefix)) == 0;
}

static bool is_simulated_path(const char *path) {
    return current_node_number() != DRIVER_NODE && starts_with(path, DISK_ROOT);
}

static OpenFile *find_open_file(int fd) {
    bool is_simulated = fd >= 0 && fd < MAX_DESCRIPTORS && open_files[fd].node != DRIVER_NODE;
    return is_simulated ? &open_files[fd] : NULL;
}

static Inode *find_inode(int fd) {
    OpenFile *file = find_open_file(fd);
    return file ? file->inode : NULL;
}

static bool exists(const char *path) {
    return access(path, F_OK) == 0;
}

/* ---- Faults */

/* Begins a call that changes the disk. Returns false, and sets errno, if that call must fail. */
static bool begin_change(bool needs_space) {
    Node *node = current_node();
    spend_time();
    /* The driver needs the GIL to strike. */
    if (node->countdowns[STEP_DISK_CHANGE] && !holds_gil() && step_fails(STEP_DISK_CHANGE)) {
        wake(node, 1);
        block(NULL, world.now + TIME_FOR_THE_DRIVER);
    }
    if (step_fails(STEP_DISK_ACCESS))
        errno = EIO;
    else if (needs_space && step_fails(STEP_DISK_SPACE))
        errno = ENOSPC;
    else
        return true;
    return false;
}

/* The same for a read. A crash just before a read is like one before the next change, so it does not wake the driver. */
static bool begin_read(void) {
    spend_time();
    if (!step_fails(STEP_DISK_ACCESS))
        return true;
    errno = EIO;
    return false;
}

/* Returns just before a node makes its `count`th change from now, or after the timeout. A count of 0 is the chosen step. */
EXPORTED void sim_await_disk_change(int number, int count, Nanoseconds timeout) {
    Node *node = &world.nodes[number];
    node->countdowns[STEP_DISK_CHANGE] = count ? count : world.chosen_step;
    block(node, world.now + timeout);
    node->countdowns[STEP_DISK_CHANGE] = 0;
}

/* ---- Opening and closing */

/* The real files in /proc differ from run to run. Those that are not listed here are empty. */
static int open_proc_file(const char *path) {
    int fd = memfd_create("proc", MFD_CLOEXEC);
    if (strcmp(path, "/proc/meminfo") == 0)
        dprintf(fd, "MemAvailable: 4000000 kB\n");
    else if (strcmp(path, "/proc/self/statm") == 0)
        dprintf(fd, "100000 10000\n");
    else if (strcmp(path, "/proc/sys/kernel/random/boot_id") == 0)
        dprintf(fd, "%08x-0000-4000-8000-%012lx\n", current_node_number(), current_node()->boot);
    lseek(fd, 0, SEEK_SET);
    return fd;
}

static int open_simulated_file(const char *path, int flags, mode_t mode) {
    bool is_new = (flags & O_CREAT) && !exists(path);
    if (is_new && !begin_change(true))
        return -1;
    NameChange *creation = is_new ? prepare_name_change(NULL, path) : NULL;
    int fd = REAL(open64)(path, flags, mode);
    if (fd < 0)
        return -1;
    if (fd >= MAX_DESCRIPTORS)
        give_up("too many descriptors");
    if (creation)
        record_name_change(creation);
    struct stat64 status;
    open_files[fd] = (OpenFile){.node = current_node_number()};
    if (fstat64(fd, &status) == 0 && S_ISDIR(status.st_mode))
        open_files[fd].directory = strdup(path);
    else
        open_files[fd].inode = track_file(fd, path, flags & O_TRUNC);
    return fd;
}

EXPORTED int open64(const char *path, int flags, ...) {
    va_list list;
    va_start(list, flags);
    mode_t mode = va_arg(list, mode_t);
    va_end(list);
    bool is_source_code = strstr(path, ".py") != NULL; /* the driver's tracebacks read it */
    if (current_node_number() == DRIVER_NODE || is_source_code)
        return REAL(open64)(path, flags, mode);
    if (step_fails(STEP_DESCRIPTOR))
        return fail_with(EMFILE);
    if (starts_with(path, "/proc/"))
        return open_proc_file(path);
    if (starts_with(path, "/sys/"))
        return fail_with(ENOENT);
    return is_simulated_path(path) ? open_simulated_file(path, flags, mode) : REAL(open64)(path, flags, mode);
}

EXPORTED DIR *opendir(const char *path) {
    if (!is_simulated_path(path))
        return REAL(opendir)(path);
    if (step_fails(STEP_DESCRIPTOR)) {
        errno = EMFILE;
        return NULL;
    }
    return begin_read() ? REAL(opendir)(path) : NULL;
}

EXPORTED int close(int fd) {
    if (is_simulated_socket(fd))
        close_socket(fd);
    if (find_open_file(fd))
        open_files[fd] = (OpenFile){0};
    return REAL(close)(fd);
}

EXPORTED int sim_count_files(int node) {
    int count = 0;
    for (int fd = 0; fd < MAX_DESCRIPTORS; fd++) {
        if (open_files[fd].node == node)
            count++;
    }
    return count;
}

/* Points the node's descriptors at /dev/null. That releases their file locks, and keeps their numbers reserved. */
void kill_files(int node, bool is_power_cut) {
    int null_fd = REAL(open64)("/dev/null", O_RDWR);
    for (int fd = 0; fd < MAX_DESCRIPTORS; fd++) {
        if (open_files[fd].node == node) {
            dup2(null_fd, fd);
            open_files[fd] = (OpenFile){0};
        }
    }
    REAL(close)(null_fd);
    if (is_power_cut)
        lose_unsynced_changes(node);
}

/* ---- Contents */

EXPORTED ssize_t read(int fd, void *into, size_t size) {
    if (is_simulated_socket(fd))
        return read_from_socket(fd, into, size, 0);
    if (find_inode(fd) && !begin_read())
        return -1;
    return REAL(read)(fd, into, size);
}

EXPORTED ssize_t pread64(int fd, void *into, size_t size, off64_t offset) {
    if (find_inode(fd) && !begin_read())
        return -1;
    return REAL(pread64)(fd, into, size, offset);
}

EXPORTED ssize_t write(int fd, const void *data, size_t size) {
    if (is_simulated_socket(fd))
        return write_to_socket(fd, data, size, 0);
    Inode *inode = find_inode(fd);
    if (inode && !begin_change(true))
        return -1;
    ssize_t written = REAL(write)(fd, data, size);
    if (inode && written > 0) {
        hash_data(data, written);
        record_write(inode, lseek64(fd, 0, SEEK_CUR) - written, written);
    }
    return written;
}

EXPORTED ssize_t pwrite64(int fd, const void *data, size_t size, off64_t offset) {
    Inode *inode = find_inode(fd);
    if (inode && !begin_change(offset + size > file_size(fd)))
        return -1;
    ssize_t written = REAL(pwrite64)(fd, data, size, offset);
    if (inode && written > 0) {
        hash_data(data, written);
        record_write(inode, offset, written);
    }
    return written;
}

static int resize(int fd, size_t size, bool needs_space) {
    Inode *inode = find_inode(fd);
    if (inode && !begin_change(needs_space))
        return -1;
    int result = REAL(ftruncate64)(fd, size);
    if (inode && result == 0)
        record_resize(inode);
    return result;
}

EXPORTED int ftruncate64(int fd, off64_t size) {
    return resize(fd, size, false);
}

EXPORTED int fallocate64(int fd, int mode, off64_t offset, off64_t size) {
    if (mode != 0 || !find_inode(fd))
        return REAL(fallocate64)(fd, mode, offset, size);
    size_t old_size = file_size(fd);
    size_t end = offset + size;
    return resize(fd, MAX(old_size, end), end > old_size);
}

/* A stalled disk does not hold up the thread that has the GIL, since that would stop all nodes. */
static void wait_for_sync(const Node *node) {
    block(NULL, world.now + random_duration(node->min_sync_ns, node->max_sync_ns));
    while (node->disk_stalled_until > world.now && !holds_gil())
        block(NULL, MIN(node->disk_stalled_until, world.now + 100 * MILLISECOND));
}

EXPORTED int fsync(int fd) {
    if (!find_open_file(fd))
        return 0;
    OpenFile file = open_files[fd];
    bool has_failed = !begin_change(false);
    uint64_t up_to_change = latest_change_number();
    wait_for_sync(&world.nodes[file.node]);
    if (file.inode)
        sync_contents(file.inode, up_to_change, has_failed);
    else if (!has_failed)
        sync_names(file.directory, up_to_change);
    return has_failed ? fail_with(EIO) : 0;
}

EXPORTED int fdatasync(int fd) {
    return fsync(fd);
}

EXPORTED int statvfs64(const char *path, struct statvfs64 *into) {
    if (!is_simulated_path(path))
        return REAL(statvfs64)(path, into);
    fsblkcnt64_t free_pages = current_node()->shortages[STEP_DISK_SPACE] ? 0 : DISK_PAGES / 2;
    *into = (struct statvfs64){
        .f_bsize = PAGE_BYTES, .f_frsize = PAGE_BYTES, .f_blocks = DISK_PAGES, .f_bfree = free_pages, .f_bavail = free_pages};
    return 0;
}

/* The kernel numbers each new tmpfs. Python allocates memory for a number only if it is large, and that would change the run. */
static int examine(int directory_fd, const char *path, struct stat64 *into, int flags) {
    int result = REAL(syscall)(SYS_newfstatat, directory_fd, path, into, flags);
    if (result == 0)
        into->st_dev = 1;
    return result;
}

EXPORTED int stat64(const char *path, struct stat64 *into) {
    return examine(AT_FDCWD, path, into, 0);
}

EXPORTED int lstat64(const char *path, struct stat64 *into) {
    return examine(AT_FDCWD, path, into, AT_SYMLINK_NOFOLLOW);
}

EXPORTED int fstat64(int fd, struct stat64 *into) {
    return examine(fd, "", into, AT_EMPTY_PATH);
}

EXPORTED int fstatat64(int directory_fd, const char *path, struct stat64 *into, int flags) {
    return examine(directory_fd, path, into, flags);
}

/* ---- Names */

EXPORTED int rename(const char *old_path, const char *path) {
    if (!is_simulated_path(path))
        return REAL(rename)(old_path, path);
    if (!begin_change(false))
        return -1;
    NameChange *change = prepare_name_change(old_path, path);
    if (REAL(rename)(old_path, path) != 0)
        return -1;
    record_name_change(change);
    return 0;
}

EXPORTED int unlink(const char *path) {
    if (!is_simulated_path(path))
        return REAL(unlink)(path);
    if (!begin_change(false))
        return -1;
    NameChange *change = prepare_name_change(NULL, path);
    if (REAL(unlink)(path) != 0)
        return -1;
    record_name_change(change);
    return 0;
}

/* `shutil.rmtree` removes files with this call. */
EXPORTED int unlinkat(int directory_fd, const char *name, int flags) {
    OpenFile *parent = find_open_file(directory_fd);
    if (!parent || !parent->directory || flags)
        return REAL(unlinkat)(directory_fd, name, flags);
    char path[PATH_MAX];
    snprintf(path, sizeof path, "%s/%s", parent->directory, name);
    return unlink(path);
}

EXPORTED int mkdir(const char *path, mode_t mode) {
    if (!is_simulated_path(path) || exists(path))
        return REAL(mkdir)(path, mode);
    if (!begin_change(true) || REAL(mkdir)(path, mode) != 0)
        return -1;
    record_name_change(prepare_name_change(NULL, path));
    return 0;
}
