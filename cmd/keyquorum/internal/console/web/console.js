// Reloads the parts of the page that have data-live, except while the user works in them.
const pause = document.getElementById('pause')
let paused = false
pause.hidden = false
pause.addEventListener('click', () => {
  paused = !paused
  pause.textContent = paused ? 'Resume' : 'Pause'
})

const inUse = part => part.querySelector('details[open], :focus-visible, :active') ||
  !getSelection().isCollapsed && getSelection().containsNode(part, true)

async function reload() {
  const response = await fetch(location.href, {headers: {'Keyquorum-Live': '1'}, signal: AbortSignal.timeout(60000)})
  if (!response.ok) throw new Error(response.statusText)
  const page = new DOMParser().parseFromString(await response.text(), 'text/html')
  for (const part of document.querySelectorAll('[data-live]')) {
    const next = page.getElementById(part.id)
    if (next && !paused && !inUse(part) && !part.isEqualNode(next)) part.replaceWith(next)
  }
}

async function tick() {
  if (!paused && !document.hidden) {
    document.getElementById('lost').hidden = await reload().then(() => true, () => false)
  }
  setTimeout(tick, 2000)
}
setTimeout(tick, 2000)

// A confirmation closes on Escape, and on a click beside it.
const closeExcept = target => {
  for (const open of document.querySelectorAll('details[open]')) open.open = open.contains(target)
}
addEventListener('click', event => closeExcept(event.target))
addEventListener('keydown', event => event.key === 'Escape' && closeExcept(null))
