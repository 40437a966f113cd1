// Uses the page as a person does, on a desktop and on a phone. browser_test.go writes the events and starts this file.
'use strict';
const assert = require('node:assert/strict');
const {randomUUID} = require('node:crypto');
const {readFile} = require('node:fs/promises');
const {chromium} = require('playwright-core');

const settings = JSON.parse(process.argv[2]);
const hostile = '<script>alert(1)</script>/ü?%#&\\u202e'; // as the page shows it

async function visit(browser, device, options) {
  const site = settings[device];
  const page = await browser.newPage({...options, reducedMotion: 'reduce'});
  page.setDefaultTimeout(60_000);
  const problems = [];
  page.on('console', message => ['error', 'warning'].includes(message.type()) && problems.push(message.text()));
  page.on('pageerror', error => problems.push(error.stack));
  page.on('dialog', dialog => problems.push(`a script has run: ${dialog.message()}`) && dialog.dismiss());
  page.on('request', request => request.url().includes(site.Page) || problems.push(`a request to ${request.url()}`));

  const text = () => page.evaluate(() => document.querySelector('main').innerText);
  const until = (condition, argument) => page.waitForFunction(condition, argument, {polling: 20});
  const see = wanted => until(t => document.querySelector('main[aria-busy=false]')?.innerText.includes(t), wanted);
  // go does something that shows another view, and waits for a text in it.
  const go = async (action, wanted) => {
    await page.evaluate(() => document.querySelector('main').ariaBusy = 'true');
    await action();
    await see(wanted);
  };
  const open = (hash, wanted) => go(() => page.evaluate(h => location.hash = h, hash), wanted);
  // press moves the focus with Tab to the control that has a text, and presses Enter.
  const press = async label => {
    for (let i = 0; !await page.evaluate(l => document.activeElement.matches('a, button, summary') && document.activeElement.textContent.includes(l), label); i++) {
      assert(i < 100, `Tab does not reach ${label}`);
      await page.keyboard.press('Tab');
    }
    await page.keyboard.press('Enter');
  };
  const click = label => page.evaluate(l => [...document.querySelectorAll('a, button, summary')].find(e => e.textContent.includes(l)).click(), label);
  const look = async name => {
    assert(await page.evaluate(() => document.documentElement.scrollWidth) <= options.viewport.width, `${name} is wider than the screen`);
    if (settings.shots) await page.screenshot({path: `${settings.shots}/${device}-${name}.png`});
  };
  const signIn = async (user, password, wanted) => {
    await page.keyboard.insertText(user);
    await page.keyboard.press('Tab');
    await page.keyboard.insertText(password);
    await go(() => page.keyboard.press('Enter'), wanted);
  };
  const append = async (stream, eventType, data) => {
    const reply = await fetch(`${site.HTTP}/streams/${stream}`, {
      method: 'POST', headers: {'Content-Type': 'application/vnd.eventstore.events+json'},
      body: JSON.stringify([{eventId: randomUUID(), eventType, data}]),
    });
    assert.equal(reply.status, 201);
  };

  try {
    // A user without the right sees no event.
    await page.goto(`${site.Page}/#stream?name=salary-1`);
    await see('Sign in');
    await look('sign-in');
    await signIn('guest', 'welcome', 'The user guest may not see this.');
    assert.doesNotMatch(await text(), /Raised|secret/);
    await open('all', 'The user guest may not see this.');
    await open('correlation?id=checkout-7f3a&stream=order-1042&at=0', 'only the events of order-1042');
    await open('streams', 'Open a stream by its name.');
    await go(() => click('Sign out'), 'Use your login');
    await signIn('admin', 'changeit', 'salary-1');
    await look('streams');

    // Texts stay texts, and numbers keep their digits.
    await page.keyboard.press('Tab');
    await page.keyboard.insertText('SCRIPT');
    await see('1 stream in');
    await go(() => press(hostile), '#0');
    assert.equal(await page.title(), `${hostile} – eventstore`);
    await press('<img src=x onerror=alert(2)>');
    await see('"html": "<script>alert(3)</script>",\n  "n": 9007199254740993');
    assert.equal(await page.evaluate(() => document.querySelectorAll('main :is(script, img, b)').length), 0);
    await look('hostile');

    // A live event appears.
    await open('all', 'PaymentReceived');
    await append('order-1042', 'OrderShipped', {carrier: 'DHL', parcel: 'JD0146000033'});
    await see('OrderShipped');
    await click('tea-earl-grey');
    await see('checkout-7f3a');
    await look('all');
    await open('all?prefix=order-&type=OrderP', 'order-1041');
    assert.doesNotMatch(await text(), /Shipped|Payment/);

    // Links, correlation ids, and pages in both directions.
    await open('stream?name=%24ce-order', 'order-1041');
    await click('tea-earl-grey');
    await see('1@$ce-order');
    await go(() => click('checkout-7f3a'), '3 events among all');
    assert.match(await text(), /OrderPlaced.*PaymentReceived.*InvoiceRequested/s);
    await look('correlation');
    await open('stream?name=meter-1', '#59');
    await go(() => click('Older'), '#0');
    assert.deepEqual((await text()).match(/#\d+/g), ['#9', '#8', '#7', '#6', '#5', '#4', '#3', '#2', '#1', '#0']);
    await look('stream');
    await go(() => click('Newer'), '#10');
    assert.equal((await text()).match(/#\d+/g).length, 50);

    // An index, which only the server of the phone has.
    if (device === 'phone') {
      await open('stream?name=%24ce-none', 'This category has no events');
      await go(() => click('open its index'), 'No events.');
      await open('stream?name=%24idx-user-none', 'The server has no index with this name');
      await open('stream?name=%24idx-ce-meter', '#59');
      await go(() => click('Older'), '#0');
      await go(() => click('Newer'), '#10');
      assert.equal((await text()).match(/#\d+/g).length, 50);
      await open('stream?name=%24idx-et-OrderPlaced', 'order-1041');
      await append('order-1043', 'OrderPlaced', {customer: 'alan'});
      await see('order-1043');
      await click('tea-earl-grey');
      await see('Position');
      await look('index');
    } else {
      await open('stream?name=%24idx-ce-meter', '25.1');
    }

    // A large event, binary data and a dead link.
    await open('stream?name=files', 'dead link');
    await click('Scanned');
    await see('89 50 4e 47');
    await look('files');
    await open('event?stream=files&at=0', 'only the beginning is shown');
    const [download] = await Promise.all([page.waitForEvent('download'), press('Download')]);
    assert(JSON.parse(await readFile(await download.path())).content.length >= 100_000);

    // Parked messages are replayed only after the question.
    await open('groups', 'billing');
    await look('groups');
    await go(() => press('billing'), 'the address has no <b>country</b>');
    assert(await page.evaluate(() => document.querySelector('svg polyline').points.length) > 0, 'the chart has no line');
    await press('Replay…');
    await see('Replay 2 messages?');
    await page.keyboard.press('Escape');
    await until(() => !document.querySelector('dialog'));
    await look('group');
    await press('Replay…');
    await see('Replay 2 messages?');
    await look('question');
    await press('Replay 2 messages');
    await see('No message is parked.');
    await look('replayed');
  } catch (error) {
    problems.push(`${error.stack}\nThe page shows:\n${(await text()).slice(0, 2000)}`);
  }
  return problems.map(problem => `${device}: ${problem}`);
}

async function main() {
  const browser = await chromium.launch({
    executablePath: settings.chromium,
    args: ['--disable-gpu', '--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1'], // Chromium itself reaches no other host
  });
  const problems = await Promise.all([
    visit(browser, 'desktop', {viewport: {width: 1200, height: 760}, colorScheme: 'light'}),
    visit(browser, 'phone', {viewport: {width: 375, height: 740}, colorScheme: 'dark', hasTouch: true}),
  ]).finally(() => browser.close());
  console.log(problems.flat().join('\n') || 'all steps have passed');
  process.exit(problems.flat().length > 0 ? 1 : 0);
}

main();
