import { render } from 'preact';

render(<h1>connect-node</h1>, document.body);
