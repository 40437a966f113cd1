package feed_test

import (
	"context"
	"fmt"
	"log"
	"maps"
	"sync"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/feed"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/server"
)

// The feed builds generation 1 of an index. After a restart with Generation 2, it builds a new copy from all events and
// then switches searches to it.
func Example() {
	ctx := context.Background()
	srv, err := server.Start(server.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer srv.Close()

	client, err := eventstore.Connect(ctx, srv.URL(), eventstore.WithCredentials("admin", "changeit"))
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	_, err = client.Append(ctx, "articles", eventstore.NoStream, []eventstore.EventData{
		{Type: "published", Data: []byte("Event sourcing")},
		{Type: "published", Data: []byte("Read models")},
	})
	if err != nil {
		log.Fatal(err)
	}

	// A source turns events into documents. feed.Values and feed.Events return ready-made ones.
	source := func(_ context.Context, events []eventstore.ResolvedEvent) (titles []title, _ error) {
		for _, e := range events {
			titles = append(titles, title{ID: e.Event.Number, Text: string(e.Event.Data)})
		}
		return titles, nil
	}
	index := &titleIndex{generations: map[int]map[int64]string{}, switched: make(chan int, 1)}
	store := listener.MemoryStore()

	for _, generation := range []int{1, 2} {
		f, err := feed.New(client, feed.Config{
			Listener:   listener.Config{Name: "search", Stream: "articles", Store: store},
			Generation: generation,
		}, source, index)
		if err != nil {
			log.Fatal(err)
		}

		running, stop := context.WithCancel(ctx)
		var wg sync.WaitGroup
		wg.Go(func() {
			if err := f.Run(running); err != nil {
				log.Fatal(err)
			}
		})

		live := <-index.switched
		fmt.Println("generation", live, "is live:", index.Search())
		stop()
		wg.Wait()
	}
	// Output:
	// generation 1 is live: map[0:Event sourcing 1:Read models]
	// generation 2 is live: map[0:Event sourcing 1:Read models]
}

// title is a document of the index.
type title struct {
	ID   int64
	Text string
}

// titleIndex is a feed.Index in memory. An application would call its search engine instead.
type titleIndex struct {
	switched chan int // receives the number of each generation that goes live

	mu          sync.Mutex
	live        int
	generations map[int]map[int64]string
}

// Search returns all documents of the live generation.
func (x *titleIndex) Search() map[int64]string {
	x.mu.Lock()
	defer x.mu.Unlock()
	return maps.Clone(x.generations[x.live])
}

func (x *titleIndex) Generations(context.Context) (live int, others []int, err error) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for generation := range x.generations {
		if generation != x.live {
			others = append(others, generation)
		}
	}
	return x.live, others, nil
}

func (x *titleIndex) Create(_ context.Context, generation int) error {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.generations[generation] = map[int64]string{}
	return nil
}

func (x *titleIndex) Write(_ context.Context, generation int, titles []title) error {
	x.mu.Lock()
	defer x.mu.Unlock()
	documents, ok := x.generations[generation]
	if !ok {
		return fmt.Errorf("generation %d does not exist", generation)
	}
	for _, t := range titles {
		documents[t.ID] = t.Text
	}
	return nil
}

func (x *titleIndex) Switch(_ context.Context, generation int) error {
	x.mu.Lock()
	x.live = generation
	x.mu.Unlock()
	x.switched <- generation
	return nil
}

func (x *titleIndex) Delete(_ context.Context, generation int) error {
	x.mu.Lock()
	defer x.mu.Unlock()
	delete(x.generations, generation)
	return nil
}
