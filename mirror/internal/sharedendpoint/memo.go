package sharedendpoint

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"github.com/shoal-project/shoal/internal/source/modelhub"
	"github.com/shoal-project/shoal/mirror/internal/background"
)

const (
	// answerLife is how long an answer of the source counts, from when it was asked.
	answerLife = time.Minute
	// failureLife is how long a question is not repeated if it got no answer.
	failureLife = 10 * time.Second
	// tooLargeLife is the same for a list that is too long. Each try costs a hundred rate-limited requests.
	tooLargeLife = time.Hour
	// questionTime limits a question, and maxRunning the questions of a memo. They continue after their clients have left.
	questionTime, maxRunning = 5 * time.Minute, 1024
	// questionMemory is about how many bytes a question takes, besides its value.
	questionMemory = 1024
)

var (
	errSlow = errors.New("the source has not answered in time")
	errBusy = errors.New("too many requests wait for the source")
)

// isOutage reports whether the source has given no answer, so that an older one may count.
func isOutage(err error) bool {
	isRefusal, _ := modelhub.IsRefusal(err)
	return err != nil && !isRefusal && !errors.Is(err, modelhub.ErrTooManyFiles)
}

// memo asks the source each question once for all who have the same token, and remembers the answers within a limit.
type memo[T any] struct {
	cfg   Config
	limit int // bytes
	weigh func(T) int

	mu            sync.Mutex
	byKey         *simplelru.LRU[memoKey, *question[T]]
	used, running int
}

// memoKey is the hash of a question and a token.
type memoKey [sha256.Size]byte

func keyOf(what, token string) memoKey { return sha256.Sum256(fmt.Appendf(nil, "%q %q", what, token)) }

// question does not change after done is closed. memo.mu guards it until then.
type question[T any] struct {
	asked   time.Time // by Settings.Now
	overdue time.Time // the deadline of its first caller, after which nobody waits for it
	done    chan struct{}
	ended   bool
	value   T // after an error, the last one
	err     error
	memory  int
}

// ask sends a question. last is the previous answer for the same token, or the zero value.
type ask[T any] func(ctx context.Context, token string, last T) (T, error)

func newMemo[T any](cfg Config, limit int, weigh func(T) int) *memo[T] {
	m := &memo[T]{cfg: cfg, limit: limit, weigh: weigh}
	m.byKey, _ = simplelru.NewLRU(math.MaxInt, func(_ memoKey, q *question[T]) { m.used -= q.memory }) // fails only without a size
	return m
}

// decide returns the source's answer for the caller of q, and the token that has got it.
//
// It first asks without the token. Everybody shares that answer, and only that one shows that a model is public.
func (m *memo[T]) decide(q *request, what string, ask ask[T]) (value T, token string, err error) {
	if !q.needsToken {
		if value, err = m.get(q.Context(), q.deadline, what, "", ask); err == nil || q.token == "" {
			return value, "", err
		}
	}
	value, err = m.get(q.Context(), q.deadline, what, q.token, ask)
	return value, q.token, err
}

// get returns the answer for one token. The value is useless after an error.
func (m *memo[T]) get(ctx context.Context, deadline time.Time, what, token string, ask ask[T]) (value T, err error) {
	question, err := m.join(what, token, deadline, ask)
	if err != nil {
		return value, err
	}
	ctx, cancel := context.WithTimeout(ctx, min(time.Until(deadline), time.Until(question.overdue)))
	defer cancel()
	select {
	case <-question.done:
	case <-ctx.Done():
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if !question.ended {
		return value, errSlow
	}
	return question.value, question.err
}

// join returns the question that is running or still counts, or else starts a new one.
func (m *memo[T]) join(what, token string, deadline time.Time, ask ask[T]) (*question[T], error) {
	key := keyOf(what, token)
	m.mu.Lock()
	defer m.mu.Unlock()
	q := &question[T]{asked: m.cfg.Now(), overdue: deadline, done: make(chan struct{}), memory: questionMemory}
	if old, ok := m.byKey.Get(key); ok {
		life := answerLife
		if isOutage(old.err) {
			life = failureLife
		} else if errors.Is(old.err, modelhub.ErrTooManyFiles) {
			life = tooLargeLife
		}
		if !old.ended || q.asked.Sub(old.asked) < life {
			return old, nil
		}
		q.value, q.memory = old.value, old.memory
	}
	if m.running == maxRunning {
		return nil, errBusy
	}
	last := q.value
	started := m.cfg.Runner.Start(func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, questionTime)
		defer cancel()
		value, err := ask(ctx, token, last)
		m.end(key, q, value, err)
	})
	if !started {
		return nil, background.ErrStopped
	}
	m.running++
	m.putLocked(key, q)
	return q, nil
}

func (m *memo[T]) end(key memoKey, q *question[T], value T, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.byKey.Remove(key) // while its memory is the one that was counted
	if q.ended, q.err = true, err; err == nil {
		q.value, q.memory = value, questionMemory+m.weigh(value)
	}
	m.running--
	m.putLocked(key, q)
	close(q.done)
}

// alias lets the answer to one question count for another one, unless that has a newer answer.
func (m *memo[T]) alias(what, other, token string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	q, ok := m.byKey.Peek(keyOf(what, token))
	old, hasOld := m.byKey.Peek(keyOf(other, token))
	if ok && q.ended && q.err == nil && (!hasOld || old.asked.Before(q.asked)) {
		m.putLocked(keyOf(other, token), q)
	}
}

func (m *memo[T]) putLocked(key memoKey, q *question[T]) {
	m.byKey.Remove(key)
	m.byKey.Add(key, q)
	for m.used += q.memory; m.used > m.limit && m.byKey.Len() > 1; {
		m.byKey.RemoveOldest()
	}
}
