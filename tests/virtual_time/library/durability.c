/* Tracks which changes have reached the disk, and loses the others in a power cut.

   The model is stricter than most file systems: only a sync of the directory makes a name durable. Removing a directory,
   however, is durable at once. */

#include "disk.h"

#include <fcntl.h>
#include <sys/stat.h>

#define SECTOR_BYTES 512

/* An unsynced write, widened to whole pages, or an unsynced change of the size. */
typedef struct ContentChange {
    struct ContentChange *next;
    uint64_t number;
    size_t offset;
    size_t size;
    size_t file_size;
    char data[];
} ContentChange;

struct Inode {
    Inode *next;
    ino_t number;
    int node;
    int fd; /* the library's own descriptor */
    char *durable_data;
    size_t durable_size;
    ContentChange *oldest_change;
    ContentChange *newest_change;
};

/* An unsynced creation, renaming or removal of the file at `path`. */
struct NameChange {
    NameChange *older;
    uint64_t number;
    int node;
    char *path;
    char *old_path;       /* null unless the file was renamed */
    char *displaced_path; /* a hard link to the file that was at `path` before, or null */
};

static Inode *inodes;
static NameChange *newest_name_change;
static uint64_t change_count;

uint64_t latest_change_number(void) {
    return change_count;
}

static struct stat64 status_of(int fd) {
    struct stat64 status;
    if (fstat64(fd, &status) != 0)
        give_up("cannot examine a simulated file");
    return status;
}

size_t file_size(int fd) {
    return status_of(fd).st_size;
}

/* ---- Contents */

static Inode *new_inode(const char *path, const struct stat64 *status) {
    Inode *inode = malloc(sizeof *inode);
    *inode = (Inode){.next = inodes, .number = status->st_ino, .durable_size = status->st_size};
    int fd = REAL(open64)(path, O_RDWR);
    inode->fd = fcntl(fd, F_DUPFD, MAX_DESCRIPTORS);
    REAL(close)(fd);
    inode->durable_data = malloc(inode->durable_size + 1);
    if (REAL(pread64)(inode->fd, inode->durable_data, inode->durable_size, 0) < 0)
        give_up("too many files");
    inodes = inode;
    return inode;
}

/* Returns the record of a file that the current node has just opened. */
Inode *track_file(int fd, const char *path, bool was_truncated) {
    struct stat64 status = status_of(fd);
    Inode *inode = inodes;
    while (inode && inode->number != status.st_ino)
        inode = inode->next;
    if (!inode)
        inode = new_inode(path, &status);
    else if (was_truncated)
        record_resize(inode);
    inode->node = current_node_number();
    return inode;
}

static void record_pages(Inode *inode, size_t start, size_t end) {
    ContentChange *change = malloc(sizeof *change + (end - start));
    *change = (ContentChange){.number = ++change_count, .offset = start, .file_size = file_size(inode->fd)};
    if (end > start)
        change->size = REAL(pread64)(inode->fd, change->data, end - start, start);
    if (inode->oldest_change)
        inode->newest_change->next = change;
    else
        inode->oldest_change = change;
    inode->newest_change = change;
}

void record_write(Inode *inode, size_t offset, size_t size) {
    size_t first_page = offset / PAGE_BYTES;
    size_t last_page = (offset + size - 1) / PAGE_BYTES;
    record_pages(inode, first_page * PAGE_BYTES, (last_page + 1) * PAGE_BYTES);
}

void record_resize(Inode *inode) {
    record_pages(inode, 0, 0);
}

static void resize_durable_data(Inode *inode, size_t size) {
    if (size == inode->durable_size)
        return;
    inode->durable_data = realloc(inode->durable_data, size + 1);
    if (size > inode->durable_size)
        memset(inode->durable_data + inode->durable_size, 0, size - inode->durable_size);
    inode->durable_size = size;
}

/* Takes the oldest change off the list. Each of its sectors reaches the disk with a chance of `percent`. */
static void flush_oldest_change(Inode *inode, unsigned percent) {
    ContentChange *change = inode->oldest_change;
    inode->oldest_change = change->next;
    if (percent > 0) {
        resize_durable_data(inode, change->file_size);
        for (size_t at = 0; at < change->size; at += SECTOR_BYTES) {
            if (percent == 100 || random_below(100) < percent)
                memcpy(inode->durable_data + change->offset + at, change->data + at, MIN(SECTOR_BYTES, change->size - at));
        }
    }
    free(change);
}

/* As on Linux, a failed sync forgets its changes: they stay in the cache, but no later sync writes them. */
void sync_contents(Inode *inode, uint64_t up_to_change, bool has_failed) {
    while (inode->oldest_change && inode->oldest_change->number <= up_to_change)
        flush_oldest_change(inode, has_failed ? 0 : 100);
}

static void lose_unsynced_contents(Inode *inode) {
    enum { KEEP_NOTHING, KEEP_EVERYTHING, KEEP_THE_OLDEST, KEEP_RANDOM_SECTORS, OUTCOMES };
    switch (random_below(OUTCOMES)) {
    case KEEP_EVERYTHING:
        sync_contents(inode, change_count, false);
        break;
    case KEEP_THE_OLDEST:
        while (inode->oldest_change && random_below(3) != 0)
            flush_oldest_change(inode, 100);
        if (inode->oldest_change)
            flush_oldest_change(inode, 50);
        break;
    case KEEP_RANDOM_SECTORS:
        while (inode->oldest_change)
            flush_oldest_change(inode, 60);
        break;
    }
    while (inode->oldest_change)
        flush_oldest_change(inode, 0);
    if (REAL(ftruncate64)(inode->fd, inode->durable_size) != 0 ||
        REAL(pwrite64)(inode->fd, inode->durable_data, inode->durable_size, 0) < 0)
        give_up("the tmpfs is full");
}

/* ---- Names */

/* Must be called before the file at `path` is replaced or removed, because it keeps a link to that file. */
NameChange *prepare_name_change(const char *old_path, const char *path) {
    NameChange *change = malloc(sizeof *change);
    *change = (NameChange){.number = ++change_count, .node = current_node_number(), .path = strdup(path)};
    if (old_path)
        change->old_path = strdup(old_path);
    char link_path[64];
    snprintf(link_path, sizeof link_path, DISK_ROOT "displaced-%lu", change->number);
    if (link(path, link_path) == 0)
        change->displaced_path = strdup(link_path);
    return change;
}

void record_name_change(NameChange *change) {
    change->older = newest_name_change;
    newest_name_change = change;
}

static bool is_directly_in(const char *path, const char *directory) {
    size_t length = strrchr(path, '/') - path;
    if (strncmp(path, directory, length) != 0)
        return false;
    const char *rest = directory + length;
    return strcmp(rest, "") == 0 || strcmp(rest, "/") == 0;
}

void sync_names(const char *directory, uint64_t up_to_change) {
    NameChange **link = &newest_name_change;
    while (*link) {
        NameChange *change = *link;
        if (change->number <= up_to_change && is_directly_in(change->path, directory))
            *link = change->older;
        else
            link = &change->older;
    }
}

/* Moves the name out of the way, because that also works for a directory with files in it. */
static void undo_creation(const NameChange *change) {
    char lost_path[64];
    snprintf(lost_path, sizeof lost_path, DISK_ROOT "lost-%lu", change->number);
    REAL(rename)(change->path, lost_path);
}

static void undo_name_change(const NameChange *change) {
    if (change->old_path)
        REAL(rename)(change->path, change->old_path);
    else if (!change->displaced_path)
        undo_creation(change);
    if (change->displaced_path)
        REAL(rename)(change->displaced_path, change->path);
}

/* Undoes a random number of the newest changes. Like a journalling file system, this keeps their order. */
static void lose_unsynced_names(int node) {
    bool is_undoing = true;
    NameChange **link = &newest_name_change;
    while (*link) {
        NameChange *change = *link;
        if (change->node != node) {
            link = &change->older;
            continue;
        }
        *link = change->older;
        is_undoing = is_undoing && random_below(4) != 0;
        if (is_undoing)
            undo_name_change(change);
    }
}

void lose_unsynced_changes(int node) {
    for (Inode *inode = inodes; inode; inode = inode->next) {
        if (inode->node == node)
            lose_unsynced_contents(inode);
    }
    lose_unsynced_names(node);
}
