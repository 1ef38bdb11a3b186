package main

import (
	"encoding/binary"
	"io"
	"sync"

	"github.com/hashicorp/raft"
)

const (
	keyBytes   = 16
	valueBytes = 100
	pairBytes  = keyBytes + valueBytes
)

// machine is the replicated map. A command is a sequence of key-value pairs.
type machine struct {
	sync.RWMutex
	pairs map[string]string
}

// snapshot is an 8-byte count followed by the key-value pairs.
type snapshot []byte

func (m *machine) get(key string) string {
	m.RLock()
	defer m.RUnlock()
	return m.pairs[key]
}

func (m *machine) insert(data []byte) {
	m.Lock()
	defer m.Unlock()
	for ; len(data) > 0; data = data[pairBytes:] {
		pair := string(data[:pairBytes])
		m.pairs[pair[:keyBytes]] = pair[keyBytes:]
	}
}

func (m *machine) Apply(entry *raft.Log) any {
	m.insert(entry.Data)
	return nil
}

func (m *machine) Snapshot() (raft.FSMSnapshot, error) {
	data := make([]byte, 0, 8+len(m.pairs)*pairBytes)
	data = binary.BigEndian.AppendUint64(data, uint64(len(m.pairs)))
	for key, value := range m.pairs {
		data = append(data, key...)
		data = append(data, value...)
	}
	return snapshot(data), nil
}

func (m *machine) Restore(source io.ReadCloser) error {
	var count uint64
	check(binary.Read(source, binary.BigEndian, &count))
	m.Lock()
	m.pairs = make(map[string]string, count)
	m.Unlock()

	buffer := make([]byte, 1000*pairBytes)
	for remaining := int(count) * pairBytes; remaining > 0; remaining -= len(buffer) {
		chunk := buffer[:min(remaining, len(buffer))]
		must(io.ReadFull(source, chunk))
		m.insert(chunk)
	}
	return nil
}

func (data snapshot) Persist(sink raft.SnapshotSink) error {
	must(sink.Write(data))
	return sink.Close()
}

func (snapshot) Release() {}
