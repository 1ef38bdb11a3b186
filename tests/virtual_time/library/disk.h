/* The nodes' disks. Files are real ones on a tmpfs, which plays the part of the page cache. The library keeps what the disk
   holds beside it, and puts that version back after a power cut. */

#pragma once
#include "simulation.h"

#define DISK_ROOT "/dev/shm/" /* only files below this folder are simulated */
#define PAGE_BYTES 4096

typedef struct Inode Inode;
typedef struct NameChange NameChange;

/* durability.c. Changes are numbered, so that a sync covers only those that were made before it began. */
uint64_t latest_change_number(void);
size_t file_size(int fd);
Inode *track_file(int fd, const char *path, bool was_truncated);
void record_write(Inode *inode, size_t offset, size_t size);
void record_resize(Inode *inode);
void sync_contents(Inode *inode, uint64_t up_to_change, bool has_failed);
NameChange *prepare_name_change(const char *old_path, const char *path);
void record_name_change(NameChange *change);
void sync_names(const char *directory, uint64_t up_to_change);
void lose_unsynced_changes(int node);
