// Command open-loop-clients sends requests with client-go at a fixed rate, whether or not earlier
// ones were answered, and writes the failures as JSON. A client that waits for each response sends
// almost nothing to a dead server, and so hides an outage.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"log"
	"net"
	"net/http"
	"os"
	"sync"
	"time"

	utilnet "k8s.io/apimachinery/pkg/util/net"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
)

const (
	openConnections = 10
	requestInterval = 50 * time.Millisecond
	connectInterval = 200 * time.Millisecond
	timeout         = 3 * time.Second
)

type result struct {
	Sent   int `json:"sent"`
	Failed int `json:"failed"`
	// When the last failed request was sent, in seconds since the start.
	LastFailure float64 `json:"lastFailure"`
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func newClient(shared *rest.Config) *http.Client {
	config := rest.CopyConfig(shared)
	// These are client-go's defaults. Without a dialer, all clients would share one connection.
	config.Dial = (&net.Dialer{Timeout: 30 * time.Second, KeepAlive: 30 * time.Second}).DialContext
	client, err := rest.HTTPClientFor(config)
	check(err)
	return client
}

func get(client *http.Client, server string) bool {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, "GET", server+"/api/v1/namespaces/default", nil)
	check(err)
	response, err := client.Do(request)
	if err != nil {
		return false
	}
	defer response.Body.Close()
	return json.NewDecoder(response.Body).Decode(new(any)) == nil && response.StatusCode == http.StatusOK
}

func repeat(interval, duration time.Duration, send func(number int) bool) (total result) {
	var lock sync.Mutex
	var requests sync.WaitGroup
	start := time.Now()
	total.Sent = int(duration / interval)
	for number := range total.Sent {
		due := time.Duration(number) * interval
		time.Sleep(time.Until(start.Add(due)))
		requests.Go(func() {
			if !send(number) {
				lock.Lock()
				defer lock.Unlock()
				total.Failed++
				total.LastFailure = max(total.LastFailure, due.Seconds())
			}
		})
	}
	requests.Wait()
	return total
}

func main() {
	kubeconfig := flag.String("kubeconfig", "", "file with the credentials")
	server := flag.String("server", "", "URL of the API")
	serverName := flag.String("tls-server-name", "", "name in the API's certificate")
	duration := flag.Duration("duration", time.Minute, "time to send requests for")
	started := flag.String("started-file", "", "file to create once all connections are open")
	output := flag.String("result-file", "", "file for the result")
	flag.Parse()
	config, err := clientcmd.BuildConfigFromFlags(*server, *kubeconfig)
	check(err)
	config.Proxy = http.ProxyURL(nil)
	config.ServerName = *serverName

	var clients [openConnections]*http.Client
	for index := range clients {
		clients[index] = newClient(config)
		for !get(clients[index], *server) {
			log.Printf("waiting for %s", *server)
			time.Sleep(time.Second)
		}
	}
	check(os.WriteFile(*started, nil, 0o600))

	open := make(chan result)
	go func() {
		open <- repeat(requestInterval, *duration, func(number int) bool {
			return get(clients[number%openConnections], *server)
		})
	}()
	fresh := repeat(connectInterval, *duration, func(int) bool {
		client := newClient(config)
		defer utilnet.CloseIdleConnectionsFor(client.Transport)
		return get(client, *server)
	})
	text, err := json.Marshal(map[string]result{"new": fresh, "open": <-open})
	check(err)
	check(os.WriteFile(*output, text, 0o600))
}
