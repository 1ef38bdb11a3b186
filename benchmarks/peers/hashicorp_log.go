package main

import (
	"encoding/binary"
	"errors"
	"slices"

	"github.com/hashicorp/raft"
	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/opt"
)

// levelLog is a raft.LogStore backed by goleveldb. It syncs once per batch, whereas raft-boltdb syncs twice.
// Keys are entry indexes. Values hold the term (8 bytes), type (1 byte) and data.
type levelLog struct {
	db *leveldb.DB
}

var synced = &opt.WriteOptions{Sync: true}

func openLog(folder string) levelLog {
	return levelLog{must(leveldb.OpenFile(folder, &opt.Options{Compression: opt.NoCompression}))}
}

func encodeNumber(number uint64) []byte {
	return binary.BigEndian.AppendUint64(nil, number)
}

func (log levelLog) FirstIndex() (uint64, error) {
	cursor := log.db.NewIterator(nil, nil)
	defer cursor.Release()
	if !cursor.First() {
		return 0, cursor.Error()
	}
	return binary.BigEndian.Uint64(cursor.Key()), nil
}

func (log levelLog) LastIndex() (uint64, error) {
	cursor := log.db.NewIterator(nil, nil)
	defer cursor.Release()
	if !cursor.Last() {
		return 0, cursor.Error()
	}
	return binary.BigEndian.Uint64(cursor.Key()), nil
}

func (log levelLog) GetLog(index uint64, entry *raft.Log) error {
	value, err := log.db.Get(encodeNumber(index), nil)
	if errors.Is(err, leveldb.ErrNotFound) {
		return raft.ErrLogNotFound
	}
	if err != nil {
		return err
	}
	*entry = raft.Log{Index: index, Term: binary.BigEndian.Uint64(value), Type: raft.LogType(value[8]), Data: value[9:]}
	return nil
}

func (log levelLog) StoreLog(entry *raft.Log) error {
	return log.StoreLogs([]*raft.Log{entry})
}

func (log levelLog) StoreLogs(entries []*raft.Log) error {
	var batch leveldb.Batch
	for _, entry := range entries {
		value := slices.Concat(encodeNumber(entry.Term), []byte{byte(entry.Type)}, entry.Data)
		batch.Put(encodeNumber(entry.Index), value)
	}
	return log.db.Write(&batch, synced)
}

func (log levelLog) DeleteRange(first, last uint64) error {
	var batch leveldb.Batch
	for index := first; index <= last; index++ {
		batch.Delete(encodeNumber(index))
	}
	return log.db.Write(&batch, synced)
}
