// Replaces the page when its session ends or its role changes. Over HTTP/1.1, a browser has only six connections to a
// host. So one tab holds the stream, and passes its events on to the others.
const login = document.querySelector('[data-login]').dataset.login
const tabs = new BroadcastChannel('events')
let stream, retry, submitted

function compare({data}) {
  // The login page sends a user who is still logged in back here.
  if (data !== login && !submitted) location.replace('/login?out')
}

function listen() {
  stream = new EventSource('/events')
  stream.onmessage = event => {
    tabs.postMessage(event.data)
    compare(event)
  }
  stream.onerror = () => { // EventSource itself would give up after a 503
    stream.close()
    retry = setTimeout(listen, 1000)
  }
}

// Listens while this tab has the lock. If another tab takes the lock, this one queues for it again.
function lead(steal) {
  navigator.locks.request('events', {steal}, () => new Promise(listen)).catch(error => {
    stream?.close()
    clearTimeout(retry)
    if (error.name === 'AbortError') lead(false)
  })
}

tabs.onmessage = compare
addEventListener('submit', () => { submitted = true }) // leaving would cancel this page's own logout
lead(true) // a new stream also reports what has happened since the page was made
