// A map replicated with hashicorp/raft. See clusters.py for arguments and commands. Load comes from goroutines.
package main

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"time"

	"github.com/hashicorp/raft"
	bolt "github.com/hashicorp/raft-boltdb"
)

const (
	hotKeys   = 1000
	fillBatch = 1000
)

var value = bytes.Repeat([]byte("v"), valueBytes)

// check ends the process on any error, so that a failed call never counts as a fast one.
func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](result T, err error) T {
	check(err)
	return result
}

func keyOf(number int) string {
	return fmt.Sprintf("%016x", uint64(number)*0x9E3779B97F4A7C15)
}

type member struct {
	node  *raft.Raft
	state *machine
}

func start(folder, ownAddress string, addresses []string) member {
	config := raft.DefaultConfig()
	config.LocalID = raft.ServerID(ownAddress)
	config.LogOutput = io.Discard
	config.LeaderLeaseTimeout = time.Second // so that a busy leader does not step down
	// The largest batches that the library allows.
	config.BatchApplyCh = true
	config.MaxAppendEntries = 1024

	state := &machine{pairs: map[string]string{}}
	log := must(raft.NewLogCache(4096, openLog(folder+"/log")))
	votes := must(bolt.NewBoltStore(folder + "/votes"))
	snapshots := must(raft.NewFileSnapshotStore(folder, 1, io.Discard))
	transport := must(raft.NewTCPTransport(ownAddress, nil, 3, 10*time.Second, io.Discard))
	node := must(raft.NewRaft(config, state, log, votes, snapshots, transport))

	var servers []raft.Server
	for _, address := range addresses {
		servers = append(servers, raft.Server{ID: raft.ServerID(address), Address: raft.ServerAddress(address)})
	}
	node.BootstrapCluster(raft.Configuration{Servers: servers}) // harmlessly refused after a restart
	return member{node, state}
}

func (m member) write(first, count int) {
	command := make([]byte, 0, count*pairBytes)
	for number := first; number < first+count; number++ {
		command = append(command, keyOf(number)...)
		command = append(command, value...)
	}
	check(m.node.Apply(command, 0).Error())
}

func (m member) read(number int) {
	check(m.node.VerifyLeader().Error())
	if m.state.get(keyOf(number)) == "" {
		panic("a key is missing")
	}
}

// measure returns the call count, the elapsed seconds, and the p50 and p99 latencies.
func measure(callers int, seconds float64, call func(number int)) string {
	began := time.Now()
	results := make(chan []float64)
	for caller := 0; caller < callers; caller++ {
		go func(number int) {
			var timings []float64
			for called := time.Now(); called.Sub(began).Seconds() < seconds; called = time.Now() {
				number++
				call(number % hotKeys)
				timings = append(timings, time.Since(called).Seconds())
			}
			results <- timings
		}(caller)
	}
	var timings []float64
	for caller := 0; caller < callers; caller++ {
		timings = append(timings, <-results...)
	}
	elapsed := time.Since(began).Seconds()
	slices.Sort(timings)
	return fmt.Sprint(len(timings), elapsed, timings[len(timings)/2], timings[len(timings)*99/100])
}

func (m member) execute(verb string, count int, seconds float64) string {
	switch verb {
	case "leads":
		if m.node.State() != raft.Leader {
			return "0"
		}
	case "fill":
		for first := 0; first < count; first += fillBatch {
			m.write(first, fillBatch)
		}
	case "holds":
		for m.state.get(keyOf(count-1)) == "" {
			time.Sleep(2 * time.Millisecond)
		}
	case "snapshot":
		check(m.node.Snapshot().Error())
	case "write":
		return measure(count, seconds, func(number int) { m.write(number, 1) })
	case "read":
		return measure(count, seconds, m.read)
	default:
		panic("unknown command: " + verb)
	}
	return "1"
}

func main() {
	folder, id, addresses := os.Args[1], must(strconv.Atoi(os.Args[2])), os.Args[3:6]
	m := start(folder, addresses[id-1], addresses)
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		var verb string
		var count int
		var seconds float64
		must(fmt.Sscan(lines.Text(), &verb, &count, &seconds))
		fmt.Println(m.execute(verb, count, seconds))
	}
}
