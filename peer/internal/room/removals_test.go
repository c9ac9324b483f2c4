package room

import (
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/peer/internal/state"
)

// simulateDisk follows a model of 100 bytes minute by minute. room is what other programs leave beside the model. It
// returns the minutes at which the model is downloaded.
func simulateDisk(t *testing.T, minutes int, secondCopy int64, restarts bool, room func(minute int) int64) (downloads []int) {
	t.Helper()
	var saved state.Folder
	if restarts {
		saved.Dir = t.TempDir()
	}
	all, manifest, isThere := loadRemovals(saved, slog.New(slog.DiscardHandler)), digest.FromString("model"), false
	for minute := range minutes {
		now, left := time.Unix(0, 0).Add(time.Duration(minute)*time.Minute), room(minute)
		if restarts {
			all = loadRemovals(saved, slog.New(slog.DiscardHandler))
		}
		all.observe(map[digest.Digest]int64{manifest: left}, now)
		switch {
		case isThere && left < secondCopy:
			all.noteRemoval(manifest, 100, secondCopy, now)
			isThere = false
		case !isThere && left >= 0 && all.check(manifest, left, now, DefaultMaxRefetchWait) == nil:
			all.noteReturn(manifest, now)
			downloads, isThere = append(downloads, minute), true
		}
	}
	return downloads
}

// steps returns a room that has rooms[i] in hour i, and the last one from then on.
func steps(rooms ...int64) func(int) int64 {
	return func(minute int) int64 { return rooms[min(minute/60, len(rooms)-1)] }
}

// job returns a room that is missing for the last `busy` minutes of each period.
func job(period, busy int) func(int) int64 {
	return func(minute int) int64 {
		if minute%period >= period-busy {
			return -50
		}
		return 500
	}
}

func TestRefetchRule(t *testing.T) {
	const hour, day = 60, 24 * 60
	for name, c := range map[string]struct {
		room       func(minute int) int64
		secondCopy int64
		restarts   bool
		want       []int
	}{
		"the disk stays full":                  {room: steps(50, -1), want: []int{0}},
		"the model would just fit":             {room: steps(50, -1, 9), want: []int{0}},
		"room is freed":                        {room: steps(50, -1, 50), want: []int{0, 2 * hour}},
		"only the second copy was freed":       {room: steps(150, 99), secondCopy: 100, want: []int{0}},
		"the same, with restarts":              {room: steps(150, 99), secondCopy: 100, restarts: true, want: []int{0}},
		"room for both copies is freed":        {room: steps(150, 99, 110), secondCopy: 100, want: []int{0, 2 * hour}},
		"a job every five minutes":             {room: job(5, 1), want: []int{0, 5}},
		"an hourly job":                        {room: job(hour, 10), want: []int{0, hour}},
		"an hourly job, with restarts":         {room: job(hour, 10), restarts: true, want: []int{0, hour}},
		"a daily job":                          {room: job(day, 10), want: []int{0, day}},
		"images pile up, and are removed":      {room: func(m int) int64 { return int64(200 - m%300) }, want: []int{0, 300}},
		"the room lasts":                       {room: steps(50, -1, 50, -1, 50), want: []int{0, 2 * hour, 6 * hour}},
		"more room than ever":                  {room: steps(50, -1, 50, -1, 60), want: []int{0, 2 * hour, 4 * hour}},
		"incidents that are days apart":        {room: job(3*day, hour), want: []int{0, 3 * day, 6 * day}},
		"a break begins the time of room anew": {room: steps(50, -1, 50, -1, 50, 0, 50), want: []int{0, 2 * hour, 8 * hour}},
	} {
		t.Run(name, func(t *testing.T) {
			minutes := 7 * day
			if c.restarts {
				minutes = 5 * hour
			}
			if got := simulateDisk(t, minutes, c.secondCopy, c.restarts, c.room); !slices.Equal(got, c.want) {
				t.Errorf("downloads at the minutes %v, want %v", got, c.want)
			}
		})
	}
}

// Whatever a program does that repeats itself within a day, it costs one more download at most.
func TestNoLoopWithAnyJob(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 50 {
		period := 2 + random.IntN(24*60-1)
		busy := 1 + random.IntN(period-1)
		if got := simulateDisk(t, 6*period, 0, false, job(period, busy)); len(got) > 2 {
			t.Errorf("a job for %d of %d minutes: downloads at %v", busy, period, got)
		}
	}
}

func TestDamagedRemovals(t *testing.T) {
	for _, text := range []string{"", "null", "[]", `{"x": {"margin": "much"}}`} {
		saved := state.Folder{Dir: t.TempDir()}
		if err := os.WriteFile(filepath.Join(saved.Dir, state.RemovalsFile), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		manifest := digest.FromString("model")
		loadRemovals(saved, slog.New(slog.DiscardHandler)).noteRemoval(manifest, 70, 0, time.Now())
		if r, _ := loadRemovals(saved, slog.New(slog.DiscardHandler)).get(manifest); r.Margin != 7 {
			t.Errorf("after %q, the removal is %+v", text, r)
		}
	}
}
